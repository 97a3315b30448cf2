// SPDX-License-Identifier: MIT
// A failed dial as one value: the reason, by which code decides, and the facts that the dial observed, for people.

import PikoCore
import PikoEngine

/// Why a server could not be reached or did not upgrade.
public struct DialFailure: Error, Equatable, Sendable, CustomStringConvertible {
    public enum Reason: Equatable, Sendable {
        /// The connection failed below HTTP: refused, timed out, reset, or the name does not exist.
        case transport(EngineError)
        /// The proxy ("host:port") could not be reached or did not connect to the server.
        case proxy(String, ProxyFailure)
        /// The server responded with a status other than 101.
        case refused(Refusal)
        /// The response is not HTTP.
        case malformed(String)
        /// The response has status 101, but does not complete the WebSocket handshake.
        case invalidUpgrade
        /// The response does not confirm a feature: the server is too old, or a proxy has removed a header.
        case unsupported(String)
        /// The token file is missing or invalid; the text says what was expected.
        case token(String)

        static let hiddenFraming: Self = .unsupported(
            "a proxy has removed the x-piko-* headers from the server's response")
    }

    public let reason: Reason
    public var facts: DialFacts
    /// The dial timed out while the node sent heartbeats, so the server is not at fault.
    package var wasNodeSearching: Bool = false

    public init(_ reason: Reason, facts: DialFacts = DialFacts()) {
        self.reason = reason
        self.facts = facts
    }

    public static func transport(_ error: EngineError) -> Self { Self(.transport(error)) }
    public static func proxy(_ address: String, _ failure: ProxyFailure) -> Self { Self(.proxy(address, failure)) }
    public static func malformed(_ what: String) -> Self { Self(.malformed(what)) }
    public static func unsupported(_ what: String) -> Self { Self(.unsupported(what)) }
    public static func token(_ what: String) -> Self { Self(.token(what), facts: DialFacts(step: .token)) }

    public static func refused(_ refusal: Refusal) -> Self {
        Self(.refused(refusal), facts: DialFacts(step: refusal.status == 401 && !refusal.isForeign ? .token : .upgrade))
    }

    public var refusal: Refusal? {
        if case .refused(let refusal) = reason { refusal } else { nil }
    }

    public var transportError: EngineError? {
        if case .transport(let error) = reason { error } else { nil }
    }

    /// The status of the refusal; nil for other failures.
    public var status: Int? { refusal?.status }

    /// Whether a proxy or an ingress may have refused the dial instead of a node.
    public var isForeign: Bool { refusal?.isForeign == true }

    /// Whether trying again can help.
    public var retry: Refusal.Retry {
        switch reason {
        case .transport: .afterBackoff
        case .proxy(_, let failure): failure.isTransient ? .afterBackoff : .afterChange
        case .refused(let refusal): refusal.retry
        case .malformed, .invalidUpgrade, .unsupported, .token: .afterChange
        }
    }

    /// Whether a retry may succeed without a change.
    public var isTransient: Bool { retry == .afterBackoff }

    /// Whether the server or the proxy did not respond in time.
    var isTimeout: Bool {
        switch reason {
        case .transport(.timeout), .proxy(_, .unreachable(.timeout)): true
        default: false
        }
    }

    /// Whether another agent serves the endpoint and one of both refuses to share it.
    public var isTaken: Bool { status == 423 }

    /// Whether a device needs another token: the server does not know this one, or another machine has its name (410).
    /// A device that is revoked, or may not serve the endpoint, would get no better one.
    public var concernsToken: Bool {
        status == 410 || [.invalid, .expired, .removedTenant].contains(refusal?.reason.tokenFault)
    }

    private var keyMismatch: String? {
        guard let pin = facts.certificate?.pin, let expected = facts.certificate?.expectedPins else { return nil }
        return "the server's public key does not match the pin: expected \(expected), got \(pin)"
    }

    /// The reason alone, for the `error` field of a log line.
    public var description: String {
        switch reason {
        case _ where wasNodeSearching: "timed out: the server responds, but no agent has connected to the service"
        case .transport(let error): keyMismatch ?? error.description
        case .proxy(let address, let failure): "proxy \(address): \(failure.text)"
        case .refused(let refusal): refusal.description
        case .malformed(let what): "unexpected answer: \(what)"
        case .invalidUpgrade: "unexpected answer: 101 without a valid Sec-WebSocket-Accept"
        case .unsupported(let what), .token(let what): what
        }
    }
}
