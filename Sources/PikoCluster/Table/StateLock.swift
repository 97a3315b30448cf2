// SPDX-License-Identifier: MIT
// Keeps a second server away from a `state_dir`, because each would overwrite what the other has stored. The lock
// belongs to an open file: it ends with the process, however that ends.

import Glibc
import PikoCore
import PikoRuntime

/// The lock of a folder. Any thread.
package final class StateLock: Sendable {
    private let descriptor: Int32

    /// Seconds to wait for the lock. The units of earlier releases (PIKO_GUARD=1) start this process while an earlier
    /// version still drains, and give it 90 seconds to start.
    private static var timeout: Int { getenv("PIKO_GUARD").map { String(cString: $0) } == "1" ? 80 : 0 }

    private static func lock(_ descriptor: Int32) -> Bool {
        var attempts = timeout * 20
        while flock(descriptor, LOCK_EX | LOCK_NB) != 0 {
            guard errno == EWOULDBLOCK, attempts > 0 else { return false }
            attempts -= 1
            usleep(50_000)
        }
        return true
    }

    /// Returns nil if the folder cannot be written, or if its file system has no locks.
    /// - Throws: if another server uses the folder.
    package init?(_ folder: TableFolder, log: Log) throws(ConfigurationError) {
        mkdir(folder.path, 0o700)
        descriptor = open("\(folder.path)/lock", O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600)
        if descriptor >= 0, Self.lock(descriptor) { return }
        let code = errno
        if descriptor >= 0, code == EWOULDBLOCK {
            throw ConfigurationError("state_dir: expected a dedicated folder, but another server uses \(folder.path)")
        }
        log.warn("state_dir cannot be locked: no other server may use it") {
            $0.add("path", folder.path)
            $0.add("error", String(cString: strerror(code)))
        }
        return nil
    }

    /// Keeps the name of this process for the next one, and returns that of the last one; empty: not known. Whatever
    /// the last one had begun is over, because this one has the lock.
    package func exchange(_ name: String) -> String {
        var last = [UInt8](repeating: 0, count: 64)
        let length = max(0, pread(descriptor, &last, last.count, 0))
        // Without a name, the next process waits as for any other node.
        if ftruncate(descriptor, 0) == 0, pwrite(descriptor, name, name.utf8.count, 0) > 0 { fdatasync(descriptor) }
        return String(decoding: last.prefix(length), as: UTF8.self)
    }

    deinit {
        if descriptor >= 0 { close(descriptor) }
    }
}
