// SPDX-License-Identifier: MIT
// The logger of one subsystem, with its level. A line below the level costs one comparison; other lines are built in
// place, without allocations for their fields. Any thread.

import PikoCore

/// A logger of one subsystem. Small; copy it freely.
///
///     log.info("listening") { $0.add("addr", address) }
public struct Log: Sendable {
    public let subsystem: String
    package let sink: LogSink
    private let threshold: LogThreshold

    public init(sink: LogSink, subsystem: String = "main") {
        self.sink = sink
        self.subsystem = subsystem
        threshold = sink.threshold(of: subsystem)
    }

    /// A logger for what nobody should read.
    public static var quiet: Log { Log(sink: LogSink(configuration: LogConfiguration()) { _ in true }) }

    /// Returns the logger of another subsystem, which writes to the same sink.
    public func named(_ subsystem: String) -> Log { Log(sink: sink, subsystem: subsystem) }

    /// The number of lines that the whole process has dropped, because they could not be written or because peers
    /// caused too many.
    public var dropped: UInt64 { sink.dropped }

    /// The newest warnings and errors of the process, as JSON.
    package var recentWarnings: [String] { sink.recentWarnings }

    /// Whether the log is read by people as it is written, rather than by programs.
    package var isForPeople: Bool { sink.isForPeople }

    /// The level of a line that programs may want, but people only when they look for a mistake.
    package var detail: LogLevel { isForPeople ? .debug : .info }

    public func isEnabled(_ level: LogLevel) -> Bool { threshold.admits(level) }

    /// Applies a new configuration to all loggers of the process.
    public func configure(_ configuration: LogConfiguration) { sink.configure(configuration) }

    public func debug(_ message: StaticString, _ fields: (inout LogLine) -> Void = { _ in }) {
        write(.debug, message, fields)
    }

    public func info(_ message: StaticString, _ fields: (inout LogLine) -> Void = { _ in }) {
        write(.info, message, fields)
    }

    public func warn(_ message: StaticString, _ fields: (inout LogLine) -> Void = { _ in }) {
        write(.warn, message, fields)
    }

    public func error(_ message: StaticString, _ fields: (inout LogLine) -> Void = { _ in }) {
        write(.error, message, fields)
    }

    /// Logs a line that a peer can cause arbitrarily often. The process writes a limited number of such lines per
    /// second; the others are dropped and counted.
    /// - Parameter endpoint: its first lines are exempt from the limit. Pass no name that a stranger can invent.
    public func peer(
        _ level: LogLevel, _ message: StaticString, endpoint: String? = nil,
        _ fields: (inout LogLine) -> Void = { _ in }
    ) {
        guard admitsPeerLine(level, endpoint: endpoint) else { return }
        write(level, message, fields)
    }

    /// Whether another line that a peer causes may be written now.
    func admitsPeerLine(_ level: LogLevel, endpoint: String? = nil) -> Bool {
        isEnabled(level) && sink.admitsPeerLine(at: LogTime.now().seconds, endpoint: endpoint)
    }

    public func write(_ level: LogLevel, _ message: StaticString, _ fields: (inout LogLine) -> Void = { _ in }) {
        guard isEnabled(level) else { return }
        write(level, UnsafeRawBufferPointer(start: message.utf8Start, count: message.utf8CodeUnitCount), fields)
    }

    /// Writes a line without checking the level. Returns false if it was dropped.
    @discardableResult
    func write(_ level: LogLevel, _ message: UnsafeRawBufferPointer, _ fields: (inout LogLine) -> Void) -> Bool {
        let description = Message.unclear(logged: message)?.sentence
        return withLine(level, message) { line in
            fields(&line)
            if let description { line.add("description", description) }
        } body: {
            sink.write($0)
        }
    }

    /// Builds a line, which is valid until `body` returns.
    func withLine<Value>(
        _ level: LogLevel, _ message: UnsafeRawBufferPointer, _ fields: (inout LogLine) -> Void,
        body: (UnsafeRawBufferPointer) -> Value
    ) -> Value {
        withUnsafeTemporaryAllocation(byteCount: LogSink.lineLimit, alignment: 1) { memory in
            var line = LogLine(memory: memory)
            line.begin(level: level, time: .now(), subsystem: subsystem, message: message)
            fields(&line)
            line.end()
            return body(UnsafeRawBufferPointer(rebasing: memory[..<line.count]))
        }
    }
}

extension LogLine {
    mutating func begin(level: LogLevel, time: LogTime, subsystem: String, message: StaticString) {
        let bytes = UnsafeRawBufferPointer(start: message.utf8Start, count: message.utf8CodeUnitCount)
        begin(level: level, time: time, subsystem: subsystem, message: bytes)
    }
}
