// SPDX-License-Identifier: MIT
// Selects the tunnels whose protocol matches a client's. A plain value.

/// Which tunnels may be selected for a request.
public struct TunnelFilter: Equatable, Sendable {
    /// Why an HTTP request must not reach a TCP service, which would read it as its own protocol.
    public enum TCPExclusionReason: Sendable {
        /// A web page of another origin makes a browser send it.
        case foreignPage
        /// Only a public path or `preflight` allows the request, and these apply to HTTP services only.
        case rule
    }

    /// The client's protocol.
    let speaks: ServiceProtocol
    /// If true, clients do not get the tunnels of agents that declare no protocol.
    let isStrict: Bool
    /// If set, HTTP requests do not get the tunnels of TCP services, for this reason.
    private var exclusion: TCPExclusionReason?
    /// What the client wants of a network listener. Agents that cannot reach it are selected last.
    public var target: TargetDigest?

    public init(_ speaks: ServiceProtocol, isStrict: Bool = false) {
        self.speaks = speaks
        self.isStrict = isStrict
    }

    init(httpOnly reason: TCPExclusionReason, isStrict: Bool = false) {
        self.init(.http, isStrict: isStrict)
        exclusion = reason
    }

    public var excludesTCP: Bool { exclusion != nil }

    /// - Parameter service: nil if the agent declared no protocol.
    func admits(_ service: ServiceProtocol?) -> Bool {
        switch speaks {
        case .http: service == nil && !isStrict || service == .http || exclusion == nil && service?.isTCP == true
        case .tcp, .tls: service?.isTCP ?? !isStrict
        case .udp, .network: service == speaks
        }
    }

    /// The error for the client if the filter rejects all of the endpoint's tunnels.
    public var mismatchError: ProxyError {
        switch speaks {
        case .http where exclusion == nil: .onlyUDP
        case .http: exclusion == .rule ? .onlyTCP : .foreignOrigin
        case .tcp, .tls: .notTCP
        case .udp: .notUDP
        case .network: .notNetwork
        }
    }
}
