// SPDX-License-Identifier: MIT
// Prevents two servers from using the same `state_dir`, where they would overwrite each other's files. The lock is a
// file lock, so the kernel releases it when the process exits or crashes.

import PikoCore
import PikoEngine
import PikoRuntime

/// An exclusive lock on `state_dir`. Any thread.
package final class StateDirectoryLock: Sendable {
    private let file: OpenFile

    /// Returns nil if the folder cannot be written, or if its file system has no locks.
    /// - Throws: if another server uses the folder.
    package init?(_ folder: TableFolder, log: Log) throws(ConfigurationError) {
        do throws(EngineError) {
            file = try Self.openAndLockFile(in: folder.path)
        } catch {
            let path = folder.path
            if error == .wouldBlock {
                throw ConfigurationError("state_dir: expected a dedicated folder, but another server uses \(path)")
            }
            log.warn("state_dir cannot be locked: no other server may use it") {
                $0.add("path", path)
                $0.add("error", error.systemText)
            }
            return nil
        }
    }

    private static func openAndLockFile(in folder: String) throws(EngineError) -> OpenFile {
        try FileSystem.createFolder(folder)
        let file = try OpenFile("\(folder)/lock", mode: .updateOrCreate)
        if let error = file.lock() { throw error }
        return file
    }

    /// Stores the id of this process in the lock file, and returns the id of the previous holder; empty if it is
    /// unknown. That process has exited, because this one has the lock.
    package func replaceStoredProcessID(_ name: String) -> String {
        // A read error can be ignored. Without the id, the caller treats the previous process like any other node.
        let last = (try? file.read(atMost: 64)) ?? []
        file.overwrite(with: name, isDurable: true)
        return String(decoding: last, as: UTF8.self)
    }
}
