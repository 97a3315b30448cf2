// SPDX-License-Identifier: MIT
// Why a request got no response from its service: what the client is told, who caused it, and whether another upstream
// may be tried. A plain value, usable on any thread. Errors in a message head are `HeadFault`; errors of the engine are
// `EngineError`.

/// A request that failed before it got a response.
public struct ProxyError: Error, Equatable, Hashable, Sendable {
    /// What happened. Determines the status and the text of the response.
    public enum Kind: UInt8, Sendable, CaseIterable {
        /// The request names no endpoint.
        case missingEndpoint
        /// No upstream serves the endpoint, or none is left.
        case noUpstreams
        /// An upstream was selected, but could not be reached, or disconnected before its response.
        case unreachable
        /// No response head arrived within the timeout.
        case timeout
        /// The upstream sent a response that cannot be forwarded.
        case badResponse
        /// A limit of this process was reached.
        case overloaded
        /// The endpoint's owner has used up its share of the node's connections, or its own limit.
        case tooManyConnections
        /// The node drains, and another node asked it for a session.
        case draining
        /// There is nothing at this path below the reserved prefix.
        case notFound
        /// The proxy does not support the method (CONNECT).
        case unsupportedMethod
        /// This path accepts WebSocket upgrades only.
        case upgradeRequired
        /// The service asks for a login that works over HTTP/1.1 only.
        case http1Required
        /// The client did not send its whole request in time.
        case clientTimeout
        /// The client exceeded its request rate limit.
        case tooManyRequests
        /// The request has no valid token for the endpoint; `tokenFault` says why.
        case unauthorized
        /// A web page from another origin requested an upgrade that browsers must not make.
        case foreignOrigin
        /// A TCP client requested an endpoint that serves HTTP.
        case notTCP
        case notUDP
        case onlyUDP
        /// An open path or a preflight request would lead to a TCP service.
        case onlyTCP
        /// A public path with a wildcard would lead to an agent that may serve TCP.
        case undeclaredProtocol
        /// A request for a service that ends TLS itself, on a connection that does not lead to it. Browsers use an
        /// HTTP/2 connection for all names of its certificate.
        case passesTLS
        /// A forward wants to continue a connection whose agent is gone for good.
        case agentGone
        /// The Host header matches none of `proxy.domains`.
        case unknownHost
        /// An agent dials the port for clients.
        case portForClients
        /// Dot segments in the path lead out of the service's base path.
        case outsideBasePath
        /// A policy refuses the request, and has its own response for it.
        case refusedByPolicy
        /// `piko agent disable`, or `enabled: false`.
        case disabled
        /// The listener's `allow_requests`, or the targets of a network listener, do not permit it.
        case notListed
        /// The client has named a target, and the endpoint is no network listener; or the reverse.
        case notNetwork, onlyNetwork
        /// A network listener needs a token or a login, and the access rule asks for neither.
        case anonymous
        /// The address of a service leads back to its endpoint.
        case loop
    }

    /// Who caused the error, for the counters and the log.
    public enum Source: UInt8, Sendable {
        case client, node, upstream
    }

    /// Whether the request may be sent again, provided that its whole body is still buffered.
    public enum Retry: UInt8, Sendable {
        /// Another upstream would give the same answer.
        case never
        /// A service may have acted on the request: retry only idempotent methods (RFC 9110 9.2.2).
        case idempotent
        /// The request has not reached any service.
        case always
    }

    /// What exactly went wrong on the way to the service. Clients may see it, so it names no address.
    public enum Cause: UInt8, Sendable, CaseIterable {
        case refused, unresolved, noRoute, dialTimeout, untrusted, tls, speaksTLS, closed, notHTTP
        /// The agent refused a TCP connection. It does not say why.
        case declined
        case noAuditLog, noLocalPort, noDescriptor
        /// A listed name resolves to an address that a network listener must list itself.
        case specialAddress
        case noNode, nodesApart, noAgent, noEndpoint
        /// The next node or agent would share a connection on which a client has logged in.
        case sharesLogins
        /// The service has stopped accepting connections a moment ago.
        case restarting
        case fairShare, tenantLimit
        /// Why `allow_requests` refuses a request that may look as if a rule matched.
        case ambiguousPath, encodedSlash, upgrade, overridingHeader, overridingParameter, unscannableForm

        /// Lower case ASCII without quotes. Travels in `x-piko-cause`.
        public var text: StaticString {
            switch self {
            case .refused: "the service refused the connection"
            case .restarting: "the service is restarting"
            case .unresolved: "the name of the service does not resolve"
            case .noRoute: "no route to the service"
            case .dialTimeout: "connecting to the service timed out"
            case .untrusted: "the certificate of the service is not trusted"
            case .tls: "the TLS handshake with the service failed"
            case .speaksTLS: "the service speaks TLS: use https:// in its address at the agent"
            case .closed: "the connection closed before a response"
            case .notHTTP: "the response is not valid HTTP"
            case .declined: "the agent refused the connection"
            case .noAuditLog: "the agent cannot write its audit log"
            case .noLocalPort: "the agent has no free local port, or no address, to connect from"
            case .noDescriptor: "the agent has reached its limit of open files"
            case .specialAddress: "the name is listed, but resolves to a loopback, link-local or metadata address"
            case .noNode: "another node of the cluster could not be reached"
            case .nodesApart: "the servers cannot reach each other"
            case .noAgent: "no agent is connected for this endpoint"
            case .sharesLogins: "ntlm and negotiate need a newer version of piko on all nodes and agents"
            case .fairShare: "the node is at its limit, and this tenant has the most connections"
            case .tenantLimit: "the tenant has reached its limit of connections"
            case .noEndpoint: "neither the host name nor x-piko-endpoint names an endpoint"
            case .ambiguousPath: "the path is ambiguous: services read it in different ways"
            case .encodedSlash: "one rule must match the encoded slash both as a separator and as part of a segment"
            case .upgrade: "upgrades are not allowed"
            case .overridingHeader: "a header overrides the method or the path"
            case .overridingParameter: "a query or form parameter may override the method or the path"
            case .unscannableForm: "the form is chunked, compressed or too large to check for overrides"
            }
        }

        /// Finds the cause with this text.
        public init?(text: UnsafeRawBufferPointer) {
            guard let cause = Self.allCases.first(where: { TokenList.element(text, is: $0.text) }) else { return nil }
            self = cause
        }
    }

    public let kind: Kind
    public let source: Source
    public let retry: Retry
    /// Set for `unauthorized` only.
    public let tokenFault: TokenFault?
    /// nil if unknown.
    public var cause: Cause?

    public init(_ kind: Kind, source: Source, retry: Retry = .never, cause: Cause? = nil) {
        self.cause = cause
        self.kind = kind
        self.source = source
        self.retry = retry
        tokenFault = nil
    }

    /// Creates the error for a request without a valid token.
    public init(_ fault: TokenFault) {
        kind = .unauthorized
        source = .client
        retry = .never
        tokenFault = fault
    }
}

extension ProxyError {
    public static let missingEndpoint = ProxyError(.missingEndpoint, source: .client, cause: .noEndpoint)
    public static let noUpstreams = ProxyError(.noUpstreams, source: .node, retry: .always, cause: .noAgent)
    /// Another node has agents of the endpoint, but cannot be reached.
    public static let noNode = ProxyError(.noUpstreams, source: .node, cause: .noNode)
    /// No node that this one reaches has an agent. One that it does not reach may have some.
    public static let nodesApart = ProxyError(.noUpstreams, source: .node, cause: .nodesApart)
    /// The dial failed, or the stream could not be opened: nothing was sent.
    public static let unreachable = ProxyError(.unreachable, source: .upstream, retry: .always)
    /// The tunnel ended before the agent had accepted a TCP connection.
    public static let interrupted = ProxyError(.unreachable, source: .node, retry: .always)
    /// The agent has abandoned its dial, and has written nothing.
    public static let dialTimeout = ProxyError(.timeout, source: .upstream, retry: .always, cause: .dialTimeout)
    /// A peer has reached a limit. The client gets the same response as for `declined`, but does not wait.
    public static let peerOverloaded = ProxyError(.noUpstreams, source: .node, retry: .always)
    /// The agent did not accept a TCP connection.
    public static let refusedByAgent = ProxyError(.unreachable, source: .upstream, retry: .always, cause: .declined)
    /// The request may wait for the service.
    public static let restarting = ProxyError(.unreachable, source: .upstream, retry: .always, cause: .restarting)
    /// The upstream was lost after it may have seen the request.
    public static let lost = ProxyError(.unreachable, source: .upstream, retry: .idempotent, cause: .closed)
    /// Another node had no upstream for the request, or no capacity, and did not forward it.
    public static let declined = ProxyError(.noUpstreams, source: .upstream, retry: .always)
    /// The service has read the request as the beginning of a TLS handshake.
    public static let speaksTLS = ProxyError(.unreachable, source: .upstream, cause: .speaksTLS)
    public static let timeout = ProxyError(.timeout, source: .upstream)
    public static let badResponse = ProxyError(.badResponse, source: .upstream, cause: .notHTTP)
    public static let overloaded = ProxyError(.overloaded, source: .node)
    public static let fairShare = ProxyError(.tooManyConnections, source: .node, retry: .always, cause: .fairShare)
    public static let tenantLimit = ProxyError(.tooManyConnections, source: .node, retry: .always, cause: .tenantLimit)
    /// The service may have seen the request.
    public static let shed = ProxyError(.tooManyConnections, source: .node, cause: .fairShare)
    public static let draining = ProxyError(.draining, source: .node)
    public static let notFound = ProxyError(.notFound, source: .client)
    public static let unsupportedMethod = ProxyError(.unsupportedMethod, source: .client)
    public static let upgradeRequired = ProxyError(.upgradeRequired, source: .client)
    public static let http1Required = ProxyError(.http1Required, source: .client)
    public static let loginUnsupported = ProxyError(
        .unreachable, source: .upstream, retry: .always, cause: .sharesLogins)
    public static let clientTimeout = ProxyError(.clientTimeout, source: .client)
    public static let tooManyRequests = ProxyError(.tooManyRequests, source: .client)
    public static let foreignOrigin = ProxyError(.foreignOrigin, source: .client)
    public static let notTCP = ProxyError(.notTCP, source: .client)
    public static let onlyTCP = ProxyError(.onlyTCP, source: .client)
    public static let undeclaredProtocol = ProxyError(.undeclaredProtocol, source: .client)
    public static let onlyUDP = ProxyError(.onlyUDP, source: .client)
    public static let notUDP = ProxyError(.notUDP, source: .client)
    public static let passesTLS = ProxyError(.passesTLS, source: .client)
    public static let agentGone = ProxyError(.agentGone, source: .upstream)
    public static let unknownHost = ProxyError(.unknownHost, source: .client)
    public static let portForClients = ProxyError(.portForClients, source: .client)
    public static let outsideBasePath = ProxyError(.outsideBasePath, source: .client)
    public static let refusedByPolicy = ProxyError(.refusedByPolicy, source: .client)
    public static let disabled = ProxyError(.disabled, source: .client)
    public static let notNetwork = ProxyError(.notNetwork, source: .client)
    public static let onlyNetwork = ProxyError(.onlyNetwork, source: .client)
    public static let anonymous = ProxyError(.anonymous, source: .client)
    public static let loop = ProxyError(.loop, source: .upstream)
    public static let notListed = ProxyError(.notListed, source: .client)

    public static func notListed(because cause: Cause) -> ProxyError {
        ProxyError(.notListed, source: .client, cause: cause)
    }

    /// Whether it is certain that no service has seen the request, so that the sender may safely send it elsewhere.
    public var reachedNoService: Bool {
        switch kind {
        case .noUpstreams, .overloaded, .draining: true
        case .unreachable: retry != .idempotent
        case .tooManyConnections: retry == .always
        case .timeout: cause == .dialTimeout
        default: false
        }
    }

    /// What a person at a browser reads.
    /// - Parameters:
    ///   - endpoint: as the request names it. May be empty.
    ///   - user: the person's account; empty if unknown.
    public func notice(of endpoint: String, to user: String = "") -> ErrorNotice {
        let name = endpoint.isEmpty ? "The service" : endpoint
        if cause == .noNode || cause == .nodesApart {
            return ErrorNotice("\(name) cannot be reached now", "The servers cannot reach each other. Try again later.")
        }
        return switch kind {
        case .noUpstreams: ErrorNotice("\(name) is not online", "Check the spelling, or start its agent.")
        case .unreachable, .badResponse:
            ErrorNotice("\(name) does not respond", "Start the service, or try again later.")
        case .timeout: ErrorNotice("\(name) takes too long to respond", "Try again later.")
        case .overloaded, .tooManyConnections, .tooManyRequests:
            ErrorNotice("Too many requests", "Try again in a moment.")
        case .unauthorized: ErrorNotice("This address needs a token", "Ask its owner for one.")
        case .missingEndpoint:
            ErrorNotice("This address selects no service", "Prefix it with an endpoint, such as my-app.localhost.")
        case .refusedByPolicy:
            ErrorNotice("\(user.isEmpty ? "You" : user) cannot open \(name)", "Ask its owner for access.")
        case .disabled: ErrorNotice("\(name) is disabled by its owner", "Ask the owner to enable it.")
        case .notFound, .unknownHost: ErrorNotice("There is nothing at this address", "Check the spelling.")
        default: ErrorNotice("The request was not accepted", "The reason: \(text).")
        }
    }

    /// The status code of the error response.
    public var status: UInt16 {
        switch kind {
        case .missingEndpoint, .outsideBasePath, .portForClients: 400
        case .unauthorized: tokenFault?.status ?? 401
        case .foreignOrigin, .notTCP, .notUDP, .onlyUDP, .onlyTCP, .refusedByPolicy: 403
        case .disabled, .notListed, .notNetwork, .onlyNetwork, .anonymous, .undeclaredProtocol: 403
        case .notFound: 404
        case .clientTimeout: 408
        case .agentGone: 410
        case .unknownHost, .passesTLS: 421
        case .upgradeRequired, .http1Required: 426
        case .tooManyRequests: 429
        case .unsupportedMethod: 501
        case .noUpstreams, .unreachable, .badResponse: 502
        case .overloaded, .tooManyConnections, .draining: 503
        case .timeout: 504
        case .loop: 508
        }
    }

    /// Like `text`, but for responses sent by an agent, whose timeout is configured elsewhere.
    public var textOfAgent: StaticString {
        if case .timeout = kind { return "upstream timeout: no response within the listener's timeout" }
        return text
    }

    /// Like `text`, but for a TCP connection, to which `proxy.timeout` does not apply.
    public var textForTCP: StaticString {
        if case .timeout = kind { return "upstream timeout: the agent did not connect to its service in time" }
        return text
    }

    /// The `error` field of the response: lower case ASCII without quotes.
    public var text: StaticString {
        switch kind {
        case .missingEndpoint: "missing endpoint id"
        case .unauthorized: tokenFault?.text ?? "invalid token"
        case .noUpstreams: "no available upstreams"
        case .unreachable, .badResponse: "upstream unreachable"
        case .timeout: "upstream timeout: no response within proxy.timeout"
        case .overloaded: "overloaded"
        case .tooManyConnections: "too many connections"
        case .draining: "node is shutting down"
        case .notFound: "not found"
        case .unsupportedMethod: "method not supported"
        case .upgradeRequired: "websocket upgrade required"
        case .http1Required: "http/1.1 required"
        case .clientTimeout: "request timeout"
        case .tooManyRequests: "too many requests"
        case .foreignOrigin: "origin not allowed"
        case .notTCP: "endpoint serves HTTP, not TCP"
        case .notUDP: "endpoint does not serve UDP"
        case .onlyTCP: "endpoint serves TCP, not HTTP"
        case .undeclaredProtocol: "the agent declares no protocol, so the access rule must name its endpoint"
        case .onlyUDP: "endpoint serves UDP only"
        case .passesTLS: "this endpoint needs a TLS connection of its own"
        case .agentGone: "the agent of this connection has ended"
        case .unknownHost: "host not served"
        case .outsideBasePath: "path leaves the base path"
        case .refusedByPolicy: "not allowed"
        case .notNetwork: "endpoint takes no target"
        case .onlyNetwork: "endpoint needs a target"
        case .anonymous: "a network endpoint needs an access rule with a token or a login"
        case .disabled: "disabled by its owner"
        case .notListed: "not in the agent's allow list"
        case .loop: "request loop: the address of the service leads back to piko"
        case .portForClients: "this port is for clients, not for agents"
        }
    }
}
