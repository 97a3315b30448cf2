// SPDX-License-Identifier: MIT
// Runs the programs of the system that `install` and `uninstall` need. Main thread.

import Glibc
import PikoControl
import PikoRuntime

enum SystemCommand {
    /// Prints a command and runs it.
    static func run(_ words: [String]) throws {
        print(words.joined(separator: " "))
        fflush(nil)
        let status = (try? ChildProcess.run(words, hasOwnGroup: false))?.collect(waiting: true) ?? 127
        if status != 0 { throw CommandExit.failure("\(words[0]) failed with status \(status)") }
    }

    /// Returns what a command prints; nil if it fails.
    static func output(_ words: [String]) -> String? {
        var ends: [Int32] = [-1, -1]
        guard pipe(&ends) == 0 else { return nil }
        defer { close(ends[0]) }
        let child = try? ChildProcess.run(words, output: .file(ends[1]), hasOwnGroup: false)
        close(ends[1])
        var bytes: [UInt8] = []
        var part = [UInt8](repeating: 0, count: 4096)
        while true {
            let count = read(ends[0], &part, 4096)
            if count < 0, errno == EINTR { continue }
            if count <= 0 { break }
            bytes += part[..<count]
        }
        return child?.collect(waiting: true) == 0 ? String(decoding: bytes, as: UTF8.self) : nil
    }
}
