// SPDX-License-Identifier: MIT
// Which tunnels fit a client. A plain value.

/// Which tunnels may be selected for a request.
public struct TunnelFilter: Equatable, Sendable {
    /// What the client speaks.
    let speaks: ServiceProtocol
    /// For HTTP, leaves out TCP services, which must not read what a web page makes a browser send. For TCP, leaves out
    /// the services of agents that declare no protocol.
    let isStrict: Bool

    public init(_ speaks: ServiceProtocol, isStrict: Bool = false) {
        self.speaks = speaks
        self.isStrict = isStrict
    }

    public static var httpWithoutTCP: Self { Self(.http, isStrict: true) }

    /// - Parameter service: nil if the agent declared no protocol.
    func admits(_ service: ServiceProtocol?) -> Bool {
        switch speaks {
        case .http: service == nil || service == .http || !isStrict && service?.isTCP == true
        case .tcp, .tls: service?.isTCP ?? !isStrict
        case .udp: service == .udp
        }
    }

    /// The reason if none of an endpoint's tunnels may serve the request.
    public var misfit: ProxyError {
        switch speaks {
        case .http: isStrict ? .foreignOrigin : .onlyUDP
        case .tcp, .tls: .notTCP
        case .udp: .notUDP
        }
    }
}
