// SPDX-License-Identifier: MIT
// A service that closes the connection without an HTTP response often speaks TLS. So the agent tries a TLS handshake,
// and the client and the log get the reason with the first request. Loop-confined.

import PikoCore
import PikoEngine

/// Whether a pool's service speaks TLS although it is configured with http://. One probe runs at a time, because a
/// service that dies can fail hundreds of requests at once. A state machine without I/O; the pool dials.
struct TLSProbe {
    typealias Waiter = (_ speaksTLS: Bool) -> Void

    enum Action: Equatable {
        case dial
        case wait
        case answer(speaksTLS: Bool)
    }

    private enum State {
        case unknown
        case probing([Waiter])
        case known(speaksTLS: Bool)
    }

    private var state: State = .unknown

    /// nil until a probe has given a clear result.
    var speaksTLS: Bool? { if case .known(let speaksTLS) = state { speaksTLS } else { nil } }

    mutating func ask(_ waiter: @escaping Waiter) -> Action {
        switch state {
        case .known(let speaksTLS): return .answer(speaksTLS: speaksTLS)
        case .unknown:
            state = .probing([waiter])
            return .dial
        case .probing(let waiters):
            state = .probing(waiters + [waiter])
            return .wait
        }
    }

    /// Returns the requests that have waited for the handshake.
    /// - Parameter error: nil if it has succeeded.
    mutating func handshakeDidEnd(error: EngineError?) -> [Waiter] {
        guard case .probing(let waiters) = state else { return [] }

        // A TLS alert also proves TLS. Other errors, such as a refused connection, prove nothing.
        let speaksTLS = error.map { $0.isTLS && $0.cause != .notTLS && $0 != .handshakeEnded } ?? true
        state = error == nil || error?.isTLS == true || error == .timeout ? .known(speaksTLS: speaksTLS) : .unknown
        return waiters
    }
}

extension ConnectionPool {
    /// A service that does not respond to the handshake in this time does not speak TLS.
    private static let tlsProbeTimeout: TimeAmount = .seconds(3)
    /// If it cannot be created, the probe is skipped: it only improves an error message.
    private static let tlsProbeContext = try? TLSContext.client(isUnchecked: true)

    /// Whether the pool sends plain HTTP to a service that may speak TLS.
    var mayNeedTLS: Bool {
        detectsTLS && settings.tls == nil && settings.port > 0 && !isClosed && tlsProbe.speaksTLS != false
    }

    /// Tests whether the service speaks TLS. Calls `waiter` inside this call if the result is known already.
    func probeForTLS(_ waiter: @escaping TLSProbe.Waiter) {
        guard let context = Self.tlsProbeContext else { return waiter(false) }
        switch tlsProbe.ask(waiter) {
        case .answer(let speaksTLS): waiter(speaksTLS)
        case .wait: break
        case .dial:
            tlsProbeDialer = Dialer.dial(
                host: settings.host, port: settings.port, timeout: Self.tlsProbeTimeout, tls: context,
                serverName: settings.host, on: loop
            ) { [self] in
                tlsProbeDialer = nil
                do throws(EngineError) {
                    try $0.get().abort()
                    endTLSProbe(error: nil)
                } catch {
                    endTLSProbe(error: error)
                }
            }
        }
    }

    func endTLSProbe(error: EngineError?) {
        tlsProbeDialer.take()?.cancel()
        let waiters = tlsProbe.handshakeDidEnd(error: error)
        if !waiters.isEmpty, tlsProbe.speaksTLS == true {
            log.write(.warn, .serviceSpeaksTLS) {
                $0.add("addr", settings.host)
                $0.add("port", settings.port)
                $0.add("hint", "use https://\(HostPort(host: settings.host, port: settings.port))")
            }
        }
        for waiter in waiters { waiter(tlsProbe.speaksTLS ?? false) }
    }
}
