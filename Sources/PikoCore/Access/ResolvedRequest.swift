// SPDX-License-Identifier: MIT
// The endpoint, route, protocol and access rule of a request, resolved once. Policies and upstream selection read this
// value, and can only narrow it. A plain value; a simple request needs no allocation.

public struct ResolvedRequest: Sendable {
    /// The endpoint, or the route of it that gets the request.
    public let site: Site
    /// The client's protocol.
    public let speaks: ServiceProtocol
    /// Which clients a shared cache may serve the response to.
    public private(set) var caching = SharedCaching()
    /// The same, if the response depends on the client's credentials although its path is public.
    public private(set) var cachingWithCredentials = SharedCaching()
    /// Which of the site's tunnels may serve the request.
    public private(set) var filter: TunnelFilter
    private let path: DecodedPath
    private var ruling: EndpointRules.RuleMatch

    /// A request that is not resolved yet. No rule permits it.
    public init(unresolved site: Site = .none) {
        self.site = site
        speaks = .http
        filter = TunnelFilter(.http)
        path = .unknown
        ruling = EndpointRules.RuleMatch()
    }

    /// Resolves an HTTP request.
    /// - Parameter named: the site of its host name or `x-piko-endpoint`.
    public init(_ head: RequestHead, at named: Site) {
        path = named.pathLength == 0 ? .unknown : DecodedPath(head, comparing: named.pathLength)
        site = named.matchingRouteSite(at: path, target: head.pathAndQuery) ?? named
        speaks = .http
        filter = TunnelFilter(.http)
        ruling = site.rules.match(path: path, ownsHost: site.ownsHost)

        caching = ruling.rule?.admitsAll == true ? site.publicCaching : site.protectedCaching
        let guardsOtherPaths = ruling.isOpenPath && ruling.enclosing?.admitsAll != true
        cachingWithCredentials = guardsOtherPaths ? site.protectedCaching : caching
    }

    /// Resolves a TCP, TLS or UDP client.
    /// - Parameter mustBeDeclared: `proxy.tcp_must_be_declared`.
    public init(_ speaks: ServiceProtocol, at site: Site, mustBeDeclared: Bool) {
        self.site = site
        self.speaks = speaks
        filter = TunnelFilter(speaks, isStrict: mustBeDeclared)
        path = .unknown
        ruling = site.rules.matchForNonHTTPClient(isUDP: speaks == .udp)
    }

    /// Returns a copy whose access rule is looked up again in `access`, for example after a reload.
    public func reevaluated(by access: AccessRules) -> ResolvedRequest {
        let rules = EndpointRules(for: site.endpoint, by: access)
        var new = self
        new.ruling =
            speaks == .http
            ? rules.match(path: path, ownsHost: site.ownsHost) : rules.matchForNonHTTPClient(isUDP: speaks == .udp)
        return new
    }

    /// The access rule that applies; nil if none does, which denies the request.
    public var rule: AccessRules.Rule? { ruling.rule }
    /// Whether the access rule makes the request's path public. This does not extend to TCP services, which do not read
    /// paths.
    public var isOpenPath: Bool { ruling.isOpenPath }
    /// The rule that applies if the service may be a TCP service, which ignores public paths; nil if none does.
    public var ruleForAnyService: AccessRules.Rule? { ruling.isOpenPath ? ruling.enclosing : ruling.rule }

    /// The endpoint or route that a token must permit. A token for a route is valid only for the paths of that route.
    public var scope: String {
        let route = site.rules.route
        if route.isEmpty || speaks != .http || site.ownsHost || path.isCertainly(in: route) { return site.endpoint }
        return EndpointName.withoutRoute(site.endpoint)
    }

    /// Prevents an HTTP request from being routed to the tunnel of a TCP service.
    public mutating func excludeTCPServices(_ reason: TunnelFilter.TCPExclusionReason) {
        guard speaks == .http else { return }
        // A wildcard says nothing about the protocol of an agent that declares none.
        var isByWildcard: Bool { ruling.isOpenPath ? ruling.isOpenedByWildcard : rule?.names(site.endpoint) != true }
        let isStrict: Bool = filter.isStrict || reason == .rule && isByWildcard
        filter = TunnelFilter(httpOnly: reason, isStrict: isStrict)
    }
}
