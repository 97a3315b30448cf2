// SPDX-License-Identifier: MIT
// The audit log of one listener, and its open sessions. The lines obey no log level and no rate limit, and each is
// written before the call returns, so it survives a kill of the process. Loop-confined.

import PikoClient
import PikoCore
import PikoEngine

final class ListenerSessions {
    struct Key: Hashable, Sendable { fileprivate let number: UInt64 }

    struct Session {
        let header: SessionHeader
        /// EventLoop.nanoseconds
        let startedAt: UInt64
        /// Why the agent has aborted it.
        fileprivate var abortReason: StaticString?
    }

    private let endpoint: String
    private let speaks: ServiceProtocol
    private let log: Log
    private let lost: Counter
    private(set) var open: [Key: Session] = [:]
    private var lastNumber: UInt64 = 0
    private var random = GossipRandom(seed: .random(in: 0 ... .max))

    /// - Parameter lost: counts the lines that could not be written.
    init(endpoint: String, _ speaks: ServiceProtocol, log: Log, lost: Counter) {
        self.endpoint = endpoint
        self.speaks = speaks
        self.log = log.named("audit")
        self.lost = lost
    }

    /// Call it before the session reaches the service. `isLogged` is false if its line was lost.
    func begin(_ header: SessionHeader) -> (key: Key, isLogged: Bool) {
        var header = header
        // Both lines of a session need an id, even if the server sends none.
        if header.id.isEmpty { header.id = RequestID.new(random.next(), random.next()) }
        lastNumber += 1
        let key = Key(number: lastNumber)
        open[key] = Session(header: header, startedAt: EventLoop.nanoseconds)
        return (key, write(.info, .sessionStarted) { add(header, to: &$0) })
    }

    /// - Parameters:
    ///   - received: bytes from the client.
    ///   - more: further fields of the line.
    func end(
        _ key: Key, received: UInt64 = 0, sent: UInt64 = 0, error: String?, more: (inout LogLine) -> Void = { _ in }
    ) {
        guard let session = open.removeValue(forKey: key) else { return }
        write(.info, .sessionEnded) {
            add(session.header, to: &$0)
            more(&$0)
            $0.add("received", received)
            $0.add("sent", sent)
            $0.add("duration", nanoseconds: EventLoop.nanoseconds &- session.startedAt)
            if let error = session.abortReason.map({ "\($0)" }) ?? error { $0.add("error", error) }
        }
    }

    /// The relay's first connection leads to the client.
    func end(_ key: Key, _ relay: RelayEnd, more: (inout LogLine) -> Void = { _ in }) {
        end(key, received: relay.sent, sent: relay.received, error: relay.error?.description, more: more)
    }

    func refuse(_ header: SessionHeader, _ reason: StaticString) {
        write(.warn, .sessionRefused) {
            add(header, to: &$0)
            $0.add("error", "\(reason)")
        }
    }

    /// Gives the last line of a session its reason; nil: of all open ones.
    func willAbort(_ key: Key? = nil, _ reason: StaticString) {
        for key in key.map({ [$0] }) ?? Array(open.keys) { open[key]?.abortReason = reason }
    }

    /// - Parameter until: the end of a support window.
    func didSwitch(isEnabled: Bool, until: String?) {
        write(.info, isEnabled ? .listenerEnabled : .listenerDisabled) {
            if let until { $0.add("until", until) }
        }
    }

    private func add(_ header: SessionHeader, to line: inout LogLine) {
        if !header.id.isEmpty { line.add("request_id", header.id) }
        line.add("target", header.target)
        if !header.caller.isEmpty { line.add("user", header.caller) }
    }

    @discardableResult
    private func write(_ level: LogLevel, _ event: LogEvent, _ fields: (inout LogLine) -> Void) -> Bool {
        let isWritten = log.record(level, event) {
            $0.add("endpoint_id", endpoint)
            $0.add("protocol", speaks.rawValue)
            fields(&$0)
        }
        if !isWritten { lost.add() }
        return isWritten
    }
}
