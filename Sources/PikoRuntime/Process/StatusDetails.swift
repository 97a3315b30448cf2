// SPDX-License-Identifier: MIT
// The lines below the state in `piko agent status` and `piko forward status`: server, endpoints, ports and connections.
// The command asks with SIGURG, and the process writes them into a file in memory, as for StatusFile. So they are
// exact, and cost nothing in between.

import Glibc
import PikoEngine

/// Answers the status commands. Lives on the control loop.
public final class StatusDetails {
    /// Collects the lines, and calls its argument with them on the same loop.
    package typealias Collect = (_ done: @escaping ([String]) -> Void) -> Void

    private static let name = "piko-details"
    /// How often a command looks for the answer, and the microseconds in between. Health checks get a second.
    private static let polls = 140
    private static let pause: useconds_t = 5_000

    private var descriptor = EventLoop.memoryFile(named: StatusDetails.name)
    private var watch: SignalWatch?
    private var version = 0

    package init(on loop: EventLoop, collect: @escaping Collect) throws(EngineError) {
        write([])
        watch = try SignalWatch(SIGURG, on: loop) { [weak self] _ in
            collect { [weak self] lines in self?.write(lines) }
        }
    }

    package func stop() {
        watch = nil
        if descriptor >= 0 { close(descriptor) }
        descriptor = -1
    }

    /// The version is the first and the last line, so that a reader recognizes a complete answer.
    private func write(_ lines: [String]) {
        guard descriptor >= 0 else { return }
        version += 1
        var text = (["\(version)"] + lines + ["\(version)"]).joined(separator: "\n")
        ftruncate(descriptor, 0)
        text.withUTF8 { _ = pwrite(descriptor, $0.baseAddress, $0.count, 0) }
    }

    /// A text such as "2 open connections".
    package static func open(_ count: Int) -> String { "\(count) open connection\(count == 1 ? "" : "s")" }

    /// Asks these processes, and waits for their lines. Those of older versions, and stopped ones, are missing.
    public static func ask(_ processes: [Int]) -> [Int: [String]] {
        var waiting: [Int: (path: String, version: Substring?)] = [:]
        for process in processes {
            guard let path = StatusFile.path(ofMemoryFile: name, in: process) else { continue }
            let version = read(path)?.first
            if kill(pid_t(process), SIGURG) == 0 { waiting[process] = (path, version) }
        }
        var answers: [Int: [String]] = [:]
        for _ in 0..<polls where !waiting.isEmpty {
            usleep(pause)
            for (process, asked) in waiting {
                guard let lines = read(asked.path), lines.first != asked.version else { continue }
                answers[process] = lines.dropFirst().dropLast().map(String.init)
                waiting[process] = nil
            }
        }
        return answers
    }

    /// nil while the process writes.
    private static func read(_ path: String) -> [Substring]? {
        let lines = StatusFile.text(of: path)?.split(separator: "\n") ?? []
        return lines.count >= 2 && lines.first == lines.last ? lines : nil
    }
}
