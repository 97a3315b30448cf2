// SPDX-License-Identifier: MIT
// Writes lines to a shared descriptor (standard error) without ever blocking, and without changing the descriptor's
// flags, which also affect other processes. Called under LogSink's lock, any thread.

import Glibc

/// A borrowed descriptor, which is never closed here.
struct LogDescriptor: Sendable {
    private let number: Int32
    /// Whether a write may block. False for regular files, so they are not polled first.
    private let mayBlock: Bool

    init(_ number: Int32) {
        self.number = number
        var about = stat()
        mayBlock = fstat(number, &about) != 0 || about.st_mode & S_IFMT != S_IFREG
    }

    /// Maximum bytes of one write.
    var writeLimit: Int { mayBlock ? LogSink.lineLimit : 8 * LogSink.lineLimit }

    var isTerminal: Bool { isatty(number) == 1 }

    /// Whether the descriptor is a terminal with colours and the user wants them (no-color.org).
    var showsColors: Bool {
        let refusal = getenv("NO_COLOR").map { $0.pointee != 0 } ?? false
        let isDumb = getenv("TERM").map { strcmp($0, "dumb") == 0 } ?? true
        return isTerminal && !refusal && !isDumb
    }

    /// Writes lines of at most `writeLimit` bytes. Returns false if the reader is too slow or has closed the pipe. A
    /// writable pipe accepts up to 4096 bytes at once (POSIX PIPE_BUF), so the write cannot block.
    func write(_ line: UnsafeRawBufferPointer) -> Bool {
        if mayBlock, !isWritable() { return false }
        var rest = line[...]
        while !rest.isEmpty {
            let count = writeSome(UnsafeRawBufferPointer(rebasing: rest))
            guard count > 0 else { return false }
            rest = rest.dropFirst(count)
        }
        return true
    }

    private func isWritable() -> Bool {
        var entry = pollfd(fd: number, events: Int16(POLLOUT), revents: 0)
        return poll(&entry, 1, 0) == 1 && entry.revents & Int16(POLLOUT) != 0
    }

    private func writeSome(_ bytes: UnsafeRawBufferPointer) -> Int {
        while true {
            let count = Glibc.write(number, bytes.baseAddress, bytes.count)
            if count >= 0 || errno != EINTR { return count }
        }
    }
}
