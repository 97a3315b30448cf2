// SPDX-License-Identifier: MIT
// Works around a firewall that reads only the first packet of a ClientHello, and drops or resets the connection if the
// message is longer. A small ClientHello passes, but costs a round trip if the server has a post-quantum key exchange.
// So a dial sends one only after the usual one has failed. Pure.

import PikoCore

/// The two attempts of one dial. The first one goes on beside the second, because its server may only be slow.
struct HelloFallback {
    enum Action: Equatable {
        case dialWithSmallHello
        case wait
        case fail
    }

    private enum State {
        case onlyFirst
        case both
        case onlySecond
        case secondHasFailed
    }

    /// How long a dial may take until its handshake counts as stalled. A forward gives an attempt up after 4 s.
    static let delay: TimeAmount = .seconds(2)

    private var state: State = .onlyFirst

    /// - Parameter mayHelp: the attempt is in its handshake, and has sent a large ClientHello.
    mutating func firstDidStall(mayHelp: @autoclosure () -> Bool) -> Action {
        guard state == .onlyFirst, mayHelp() else { return .wait }
        state = .both
        return .dialWithSmallHello
    }

    mutating func firstDidFail(mayHelp: @autoclosure () -> Bool) -> Action {
        switch state {
        case .onlyFirst:
            guard mayHelp() else { return .fail }
            state = .onlySecond
            return .dialWithSmallHello
        case .both, .onlySecond:
            state = .onlySecond
            return .wait
        case .secondHasFailed:
            return .fail
        }
    }

    /// - Parameter wasAnswered: the server has responded, so this failure says more than a timeout of the first would.
    mutating func secondDidFail(wasAnswered: Bool) -> Action {
        assert(state == .both || state == .onlySecond, "only an attempt that has begun can fail")
        let isLast: Bool = state == .onlySecond
        state = .secondHasFailed
        return isLast || wasAnswered ? .fail : .wait
    }
}

/// What the last dials to one server have shown. It has no entry while the usual ClientHello passes.
struct HelloHistory {
    /// The firewall may be gone by then, or a laptop in another network.
    private static let lifetime: TimeAmount = .minutes(10)

    /// One failed handshake can have any cause, so only a second one in a row sets this.
    private var smallUntil: [HostPort: Deadline] = [:]

    func needsSmallHello(_ server: HostPort, now: Deadline) -> Bool { now < smallUntil[server] ?? .distantPast }

    mutating func usualHelloDidPass(to server: HostPort) { smallUntil[server] = nil }

    mutating func onlySmallHelloDidPass(to server: HostPort, now: Deadline) {
        smallUntil[server] = smallUntil[server] == nil ? .distantPast : now + Self.lifetime
    }
}
