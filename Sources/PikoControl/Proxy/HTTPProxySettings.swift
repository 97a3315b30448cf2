// SPDX-License-Identifier: MIT
// The settings of an HTTP proxy.

import PikoCore
import PikoEngine

/// The settings of one HTTP proxy.
struct HTTPProxySettings: Sendable {
    /// This node's id, for NodeTrail; not used on an agent.
    var nodeID = ""
    var headLimits = HeadLimits()
    /// Agents only: rewrites heads between clients and the service; nil: no changes.
    var view: ServiceView?
    /// The same, for requests with an address that the service acts on. Never nil on an agent.
    var addressView: ServiceView?
    /// Agents only: the listener's response headers, if they let web pages of other origins in. Otherwise empty.
    var permissions = ""
    /// Agents only: the path that the service does not see, without its first slash; empty: none.
    var strippedPath = ""
    /// Agents with `allow_requests`: a form is forwarded only after its whole body was checked.
    var checksForms = false
    /// Load balancers whose X-Forwarded-For names the client.
    var trustedProxies = TrustedProxies()
    /// Agents only: the service does not speak HTTP/2, so gRPC calls fail.
    var speaksOnlyHTTP1 = false
    /// Servers only: clients use TLS, although this port does not: a load balancer in front of it does.
    var clientsUseTLS = false
    /// The page for browsers when a request fails.
    var errorPage = ErrorPage.standard
    /// Clients may open WebSockets over HTTP/2.
    var http2WebSockets = false
    /// Servers only: agents can connect at the bare name of `domain`, not only at their own port.
    var takesAgents = false
    /// Clients without TLS get nothing but a redirect.
    var redirectsToTLS = false
    /// TCP clients only get tunnels whose agent declared that it serves TCP.
    var tcpMustBeDeclared = false
    /// Milliseconds until the response head arrives; 0: no limit. The following timeouts use the same units.
    var timeout: UInt64 = 30_000
    /// Until an agent has accepted a TCP connection.
    var connectTimeout: UInt64 = 10_000
    /// For the request head, from its first byte, or from the opening of a new connection.
    var readHeaderTimeout: UInt64 = 10_000
    /// Between requests. A request whose body stalls, with no data moving in either direction, is aborted after one to
    /// two times this timeout.
    var idleTimeout: UInt64 = usualIdleTimeout
    static let usualIdleTimeout: UInt64 = 300_000
    /// Load balancers reuse idle connections for up to 600 s, and must be the first to close them.
    private static let idleTimeoutOfBalancers: UInt64 = 620_000
    /// The idle timeout while this process drains. Leaves time for a request that is already on its way.
    var drainIdleTimeout: UInt64 = 2_000
    /// For the whole request, from the end of its head.
    var readTimeout: UInt64 = 0
    /// For the whole response, from the end of the request's head.
    var writeTimeout: UInt64 = 0

    init() {}

    /// Services may send as many header fields as the parser accepts.
    var responseLimits: HeadLimits { HeadLimits(bytes: headLimits.bytes, fields: HeadLimits.maximumFields) }

    /// Milliseconds between the requests of a connection from this address. A configured timeout counts for all.
    func idleTimeout(of peer: @autoclosure () -> SocketAddress?) -> UInt64 {
        guard !trustedProxies.isEmpty, idleTimeout == Self.usualIdleTimeout, let peer = peer(),
            trustedProxies.contains(peer)
        else { return idleTimeout }
        return Self.idleTimeoutOfBalancers
    }

    /// Milliseconds for a client's TLS handshake: the timeout for a request head, or 10 s if that has no limit.
    var handshakeTimeout: UInt64 { readHeaderTimeout == 0 ? 10_000 : readHeaderTimeout }
}
