// SPDX-License-Identifier: MIT
// Replaces a file so that it has its old content or the new one after a loss of power, and nothing in between. Any
// thread; every call can block.

import Glibc

package enum DurableFile {
    /// Why a file could not be written; one line.
    package struct Failure: Error, CustomStringConvertible {
        package let description: String
        package let code: Int32

        package init(_ path: String, _ code: Int32) {
            self.code = code
            description = "\(path): \(String(cString: strerror(code)))"
        }
    }

    /// The name of a file that is not finished.
    package static func unfinished(_ name: some StringProtocol) -> String { ".\(name).new" }

    /// Returns when the content is on the disk. Only the process's user can read the file, unless it is public.
    package static func write(_ bytes: [UInt8], to path: String, isPublic: Bool = false) throws(Failure) {
        let slash = path.lastIndex(of: "/")
        let folder = slash.map { $0 == path.startIndex ? "/" : String(path[..<$0]) } ?? "."
        let name = slash.map { path[path.index(after: $0)...] } ?? path[...]
        let new = "\(folder)/\(unfinished(name))"
        do throws(Failure) {
            try create(new, bytes, isPublic: isPublic)
            guard rename(new, path) == 0 else { throw Failure(path, errno) }
        } catch {
            unlink(new)
            throw error
        }
        try sync(folder)
    }

    private static func create(_ path: String, _ bytes: [UInt8], isPublic: Bool) throws(Failure) {
        let descriptor = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard descriptor >= 0 else { throw Failure(path, errno) }
        defer { close(descriptor) }
        guard !isPublic || fchmod(descriptor, 0o644) == 0 else { throw Failure(path, errno) }
        var rest = bytes[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes { Glibc.write(descriptor, $0.baseAddress, $0.count) }
            guard count >= 0 || errno == EINTR else { throw Failure(path, errno) }
            rest = rest.dropFirst(max(count, 0))
        }
        guard fsync(descriptor) == 0 else { throw Failure(path, errno) }
    }

    /// Runs `body` while no other process of piko changes a file of the folder in this way.
    package static func whileLocking<Value>(_ folder: String, _ body: () throws -> Value) throws -> Value {
        let descriptor = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard descriptor >= 0 else { throw Failure(folder, errno) }
        defer { close(descriptor) }
        // Every reader of the folder can hold the lock, so the wait is bounded.
        for _ in 0..<500 {
            if flock(descriptor, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK { return try body() }
            usleep(10_000)
        }
        throw Failure(folder, EBUSY)
    }

    /// Waits until new names in a folder are on the disk. Some network file systems cannot, and say EINVAL.
    package static func sync(_ folder: String) throws(Failure) {
        let descriptor = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard descriptor >= 0 else { throw Failure(folder, errno) }
        defer { close(descriptor) }
        guard fsync(descriptor) == 0 || errno == EINVAL else { throw Failure(folder, errno) }
    }
}
