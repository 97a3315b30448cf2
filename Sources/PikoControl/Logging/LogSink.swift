// SPDX-License-Identifier: MIT
// The destination of all log lines: one write per line, in order, from any thread. It never blocks the caller: a line
// that cannot be written immediately is dropped and counted, and the next successful line is preceded by a report of
// the number. Lines that peers can cause are limited to a number per second.

import PikoCore
import Synchronization

/// The log output of a process. Any thread.
public final class LogSink: Sendable {
    /// Writes one complete line; returns false if that is not possible now.
    public typealias Output = @Sendable (UnsafeRawBufferPointer) -> Bool

    /// Maximum length of a line including the newline. A pipe accepts a write of this size completely or not at all.
    public static let lineLimit = 4096
    /// Maximum number of lines per second that peers can cause, and the maximum burst.
    static let peerRate: UInt64 = 100
    static let peerBurst: UInt64 = 200

    private let thresholds: Mutex<LogThresholds>
    private let output: Output
    private let state = Mutex(State())

    private struct State {
        /// The newest lines at the levels warn and error, oldest first.
        var warnings: [String] = []
        var unreported: UInt64 = 0
        var dropped: UInt64 = 0
        var allowance = PeerAllowance(rate: LogSink.peerRate, burst: LogSink.peerBurst)

        mutating func count() {
            unreported &+= 1
            dropped &+= 1
        }
    }

    /// Whether the lines are text for people. Some events are worth a line there that would be too many in a JSON log.
    let isForPeople: Bool

    /// Writes to standard error, in the configured format.
    public convenience init(configuration: LogConfiguration) {
        let descriptor = LogDescriptor(2)
        if configuration.format == .text || configuration.format == .auto && descriptor.isTerminal {
            let text = LogText(isColored: descriptor.showsColors)
            self.init(configuration: configuration, isForPeople: true) { line in
                var shown = text.text(line, at: LogTime.clock())
                return shown.withUTF8 { descriptor.write(UnsafeRawBufferPointer($0)) }
            }
        } else {
            self.init(configuration: configuration) { descriptor.write($0) }
        }
    }

    /// Writes to `output`, which is called under a lock with one line at a time.
    public init(configuration: LogConfiguration, isForPeople: Bool = false, output: @escaping Output) {
        thresholds = Mutex(LogThresholds(configuration))
        self.isForPeople = isForPeople
        self.output = output
    }

    /// Applies a new configuration to all loggers of this sink.
    func configure(_ configuration: LogConfiguration) { thresholds.withLock { $0.configure(configuration) } }

    func threshold(of subsystem: String) -> LogThreshold { thresholds.withLock { $0.threshold(of: subsystem) } }

    /// The number of lines dropped so far.
    public var dropped: UInt64 { state.withLock { $0.dropped } }

    /// Whether another line caused by a peer may be written now. If not, the line is counted as dropped.
    func admitsPeerLine(at seconds: Int64) -> Bool {
        state.withLock { state in
            if state.allowance.take(at: seconds) { return true }
            state.count()
            return false
        }
    }

    /// The newest warnings and errors, without their line ends.
    var recentWarnings: [String] { state.withLock { $0.warnings } }

    private static let mostWarnings = 30
    /// The position of the level's first letter: lines begin with {"level":"
    private static let levelOffset = 10

    private static func isWarning(_ line: UnsafeRawBufferPointer) -> Bool {
        guard line.count > levelOffset else { return false }
        return line[levelOffset] == UInt8(ascii: "w") || line[levelOffset] == UInt8(ascii: "e")
    }

    /// Writes one complete line including its newline, or drops it.
    /// - Parameter isRequest: the line of the access log, which is no news for operators: others say what is wrong.
    /// - Returns: false if it was dropped.
    @discardableResult
    func write(_ line: UnsafeRawBufferPointer, isRequest: Bool = false) -> Bool {
        state.withLock { state in
            if !isRequest, Self.isWarning(line) {
                if state.warnings.count == Self.mostWarnings { state.warnings.removeFirst() }
                state.warnings.append(String(decoding: line.dropLast(), as: UTF8.self))
            }
            if state.unreported > 0, report(state.unreported) { state.unreported = 0 }
            if state.unreported == 0, output(line) { return true }
            state.count()
            return false
        }
    }

    private func report(_ dropped: UInt64) -> Bool {
        withUnsafeTemporaryAllocation(byteCount: 512, alignment: 1) { memory in
            var line = LogLine(memory: memory)
            line.begin(level: .warn, time: .now(), subsystem: "log", message: "log lines dropped")
            line.add("dropped", dropped)
            line.end()
            return output(UnsafeRawBufferPointer(rebasing: memory[..<line.count]))
        }
    }
}

/// A rate limit with a burst. Pure: the caller passes in the time.
struct PeerAllowance {
    let rate: UInt64
    let burst: UInt64
    private var left: UInt64
    private var last: Int64 = 0

    init(rate: UInt64, burst: UInt64) {
        self.rate = rate
        self.burst = burst
        left = burst
    }

    /// Consumes one unit; returns false if none is left.
    mutating func take(at seconds: Int64) -> Bool {
        if seconds != last {
            let passed = UInt64(clamping: seconds.subtractingReportingOverflow(last).partialValue)
            left = min(burst, left + min(passed, burst) * rate)
            last = seconds
        }
        guard left > 0 else { return false }
        left -= 1
        return true
    }
}
