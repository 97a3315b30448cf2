// SPDX-License-Identifier: MIT
// The operator's program for DNS records (`acme.dns_hook`). It is called as lego calls programs: "present", the name of
// the record with a dot at its end, and the value; then "cleanup" with the same. Any thread; the program runs while a
// thread of Dispatch waits for it.

import Dispatch
import Glibc
import PikoControl
import PikoCore
import PikoEngine
import PikoRuntime

struct DNSHook: Sendable {
    /// A DNS record of the type TXT.
    struct Record: Equatable, Sendable {
        /// Such as "_acme-challenge.example.com.".
        let name: String
        let value: String
    }

    /// Time after which the program is ended.
    private static let timeout: TimeAmount = .minutes(5)
    /// One call after the other: a program may keep only one record of a name.
    private static let queue = DispatchQueue(label: "piko.dns")

    let path: String

    /// Creates or removes a record. `completion` runs once on any thread: with the reason if the program has failed.
    func run(isPresent: Bool, _ record: Record, completion: @escaping @Sendable (String?) -> Void) {
        Self.queue.async {
            completion(call([path, isPresent ? "present" : "cleanup", record.name, record.value]))
        }
    }

    private func call(_ words: [String]) -> String? {
        var ends: [Int32] = [-1, -1]
        guard socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0, &ends) == 0 else {
            return "acme.dns_hook: \(String(cString: strerror(errno)))"
        }
        defer { close(ends[0]) }
        let child: ChildProcess
        do throws(EngineError) {
            defer { close(ends[1]) }
            child = try ChildProcess.run(words, from: path, output: .file(ends[1]))
        } catch {
            return "acme.dns_hook: \(path): \(error)"
        }
        let output = Self.read(ends[0])
        if output == nil { kill(-child.id, SIGKILL) }
        let status = child.collect(waiting: true) ?? 0
        guard let output else { return "acme.dns_hook: \(words[1]): timed out after 5 minutes" }
        if status == 0 { return nil }
        let lines = String(decoding: output, as: UTF8.self).split(whereSeparator: \.isNewline)
        return "acme.dns_hook: \(words[1]): status \(status)\(lines.last.map { ": \($0)" } ?? "")"
    }

    /// Returns the last bytes that the program has written before it closed its output; nil if it did not in time.
    private static func read(_ descriptor: Int32) -> [UInt8]? {
        let end = Deadline.now + timeout
        var output: [UInt8] = []
        var part = [UInt8](repeating: 0, count: 1024)
        while true {
            let now = Deadline.now
            var wanted = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
            if now >= end || poll(&wanted, 1, Int32((end - now).milliseconds)) == 0 { return nil }
            let count = Glibc.read(descriptor, &part, part.count)
            if count < 0, errno == EINTR { continue }
            if count <= 0 { return output }
            output = (output + part[..<count]).suffix(1024)
        }
    }
}
