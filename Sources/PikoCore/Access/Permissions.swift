// SPDX-License-Identifier: MIT
// The one authorization check: who may use an endpoint, serve one, or operate the server. Pure: the caller passes in
// the principal and the time.

/// What a principal wants to do.
public enum Action: Equatable, Sendable {
    /// Connect to an endpoint with TCP, TLS or UDP. The rule for an HTTP request is in its `ResolvedRequest`.
    case use(String, isUDP: Bool = false)
    /// Serve an endpoint. With a nil endpoint: open a shared connection, whose tunnels are then authorized one by one.
    /// - tenant: the tenant that the token names, or whose keys have verified it; nil if the server has no tenants.
    case serve(String?, tenant: String?)
    case operate
}

/// The client, agent or operator whose access is checked.
public struct Principal: Sendable {
    /// The claims of its token or login; nil if it has neither.
    public var grant: TokenGrant?
    /// Its IP address; nil if unknown.
    public var address: NumericAddress?
    /// Whether it is already connected, and is being checked again.
    public var isConnected: Bool
    /// The names under which it can be revoked; nil: those in the grant. A device may have been renamed since.
    public var names: [PrincipalName]?
    /// Whether the client has connected to a public port that needs no token (`ServerConfiguration.hasOpenPorts`).
    public var isAtOpenPort = false
    /// What the client asks a network listener for. Its grant may name just that.
    public var target: NetworkTarget?

    public init(_ grant: TokenGrant?, from address: NumericAddress? = nil, isConnected: Bool = false) {
        self.grant = grant
        self.address = address
        self.isConnected = isConnected
    }
}

/// Looks up revocations, logouts and the status of tenants.
public protocol RevocationLookup {
    /// - Parameter names: all names of one principal.
    func isRevoked(_ names: [PrincipalName]) -> Bool
    /// Whether the person has logged out since the login began.
    func hasLoggedOut(_ identity: SSOIdentity) -> Bool
    func status(ofTenant id: String) -> TenantStatus
}

/// Why a principal may not perform an action.
public enum DenialReason: Error, CaseIterable, Sendable {
    /// No rule matches the endpoint.
    case closed
    /// The rule has an IP allowlist, and the principal's address is unknown or not in it.
    case unknownNetwork, otherNetwork
    /// A token or a login is needed.
    case unidentified
    case revoked
    case loggedOut
    case expired
    /// The token does not permit the action.
    case otherToken
    /// The token permits nothing, because it lacks the `piko` claim.
    case missingClaim
    /// The rule does not name the person.
    case otherPerson
    /// The token names a tenant that does not exist, or that this node does not know yet.
    case unknownTenant, unreadTenants
}

extension TokenFault {
    public init(_ denial: DenialReason) {
        switch denial {
        case .unidentified: self = .missing
        case .revoked: self = .revoked
        case .missingClaim: self = .missingClaim
        case .unknownTenant: self = .unknownTenant
        case .unreadTenants: self = .tenantsUnavailable
        case .expired, .loggedOut: self = .expired
        case .closed, .unknownNetwork, .otherNetwork, .otherToken, .otherPerson: self = .notPermitted
        }
    }
}

/// Authorizes clients, agents and operators.
///
/// Access can end while a connection is open: a token expires or is revoked, a user logs out, or a reload changes the
/// rules. So the same check runs when a principal connects, and again for connected principals after each such change.
/// It has no state: the caller passes in the principal, the revocations and the time. It fails closed: an endpoint that
/// no rule matches, or an unknown address under an IP allowlist, is denied.
public struct Permissions: Sendable {
    /// The rules of `access`. Without that key, `proxy.auth` applies to all endpoints.
    public let access: AccessRules
    public let exposure: PublicExposureClassifier
    public let workloads: WorkloadList
    private let serve: AccessRules
    private let operate: AccessRules
    private let tenants: TenantEndpointPatterns
    /// Whether agents and operators need a token or a login.
    private let authenticatesAgents: Bool
    private let authenticatesOperators: Bool

    public init(_ server: ServerConfiguration) {
        access = AccessRules(forClientsOf: server)
        exposure = PublicExposureClassifier(server, rules: access)
        workloads = WorkloadList(server.workloads)

        serve = AccessRules(server.serve)
        operate = AccessRules([server.admin.rule])
        tenants = TenantEndpointPatterns(server.upstream.tenants)
        authenticatesAgents = server.upstream.auth.isEnabled || !tenants.isEmpty
        authenticatesOperators = server.admin.isProtected
    }

    /// Returns why the principal may not perform the action; nil if it may.
    public func denialReason(
        for principal: Principal, action: Action, revocations: some RevocationLookup, now: WallTime
    )
        -> DenialReason?
    {
        do throws(DenialReason) {
            try authorize(principal, action: action, revocations: revocations, now: now)
            return nil
        } catch {
            return error
        }
    }

    /// Returns why the principal may not use an endpoint whose rule the caller has already found; nil if it may.
    /// - Parameter rule: the matching rule of `access`; nil if there is none.
    public static func denialReason(
        for principal: Principal, using endpoint: String, by rule: AccessRules.Rule?,
        workloads: WorkloadList = WorkloadList(), revocations: some RevocationLookup, now: WallTime
    ) -> DenialReason? {
        do throws(DenialReason) {
            try authorize(
                principal, using: endpoint, by: rule, workloads: workloads, revocations: revocations, now: now)
            return nil
        } catch {
            return error
        }
    }

    /// The endpoint patterns that a user may serve, such as "dev-*".
    public func servableEndpoints(for grant: TokenGrant) -> [String] {
        authenticatesAgents ? serve.endpointPatterns(admitting: grant) : ["*"]
    }

    private func authorize(
        _ principal: Principal, action: Action, revocations: some RevocationLookup, now: WallTime
    )
        throws(DenialReason)
    {
        switch action {
        case .use(let endpoint, let isUDP):
            let rule = EndpointRules(for: endpoint, by: access).matchForNonHTTPClient(isUDP: isUDP).rule
            try Self.authorize(
                principal, using: endpoint, by: rule, workloads: workloads, revocations: revocations, now: now)
        case .serve(let endpoint, let tenant):
            guard authenticatesAgents else { return }

            // A token that a tenant's own keys have verified may lack the tenant claim, so check the tenant's
            // revocation separately.
            if let tenant, principal.grant != nil,
                revocations.isRevoked([PrincipalName(TokenIdentifiers.revocationName(ofTenant: tenant))])
            {
                throw .revoked
            }

            let grant = try Self.requireValidGrant(of: principal, revocations: revocations, now: now)
            let owner = endpoint.flatMap { revocations.owningTenant(of: $0) }
            guard owner == nil || owner == grant.bearer.tenant else { throw .otherToken }
            if grant.identity != nil {
                if let endpoint { try Self.authorizeUser(principal, grant: grant, by: serve.rule(for: endpoint)) }
                return
            }
            if grant.bearer.workload != nil {
                guard endpoint.flatMap(tenants.owner(of:)) == nil,
                    workloads.permits(grant, toServe: endpoint)
                else { throw .otherToken }
                return
            }

            // Agents that connected before a reload added tenants stay connected.
            let predatesTenants = principal.isConnected && tenant == nil
            var isOfTenant = tenants.isEmpty || predatesTenants || tenants.allowsServing(endpoint, by: tenant ?? "")
            if let named = grant.bearer.tenant, !tenants.contains(named) {
                isOfTenant = endpoint == nil || owner != nil
            }
            guard isOfTenant, endpoint.map(grant.permits) ?? true else { throw .otherToken }

        case .operate:
            guard authenticatesOperators else { return }
            guard principal.grant?.bearer.tenant == nil else { throw .otherToken }
            let grant = try Self.requireValidGrant(of: principal, revocations: revocations, now: now)
            if grant.identity != nil {
                return try Self.authorizeUser(principal, grant: grant, by: operate.rule(for: ""))
            }
            guard grant.permitsAdmin else { throw .otherToken }
        }
    }

    private static func authorize(
        _ principal: Principal, using endpoint: String, by rule: AccessRules.Rule?, workloads: WorkloadList,
        revocations: some RevocationLookup, now: WallTime
    ) throws(DenialReason) {
        guard let rule else { throw .closed }
        try checkIPAllowlist(principal.address, of: rule)
        if rule.admitsEveryone || principal.isAtOpenPort && rule.yieldsToOpenPorts { return }

        let grant = try requireValidGrant(of: principal, revocations: revocations, now: now)
        guard rule.admits(grant) else { throw grant.identity == nil ? .otherToken : .otherPerson }

        // A request without an endpoint passes here, because routing gives it a clearer error.
        guard grant.identity == nil, !endpoint.isEmpty else { return }
        guard workloads.permits(grant, toReach: endpoint, target: principal.target) else { throw .otherToken }
        if let tenant = grant.bearer.tenant, !revocations.isEndpoint(endpoint, ownedByTenant: tenant) {
            throw .otherToken
        }
    }

    /// Returns the principal's token or login, unless it is revoked, expired or logged out.
    private static func requireValidGrant(
        of principal: Principal, revocations: some RevocationLookup, now: WallTime
    )
        throws(DenialReason)
        -> TokenGrant
    {
        guard let grant = principal.grant else { throw .unidentified }
        // Revocation is checked before expiry, because a device may renew a token that has only expired.
        if revocations.isRevoked(principal.names ?? grant.names) { throw .revoked }
        if let denial = revocations.denialReason(forTenantOf: grant.bearer) { throw denial }
        if grant.lacksClaim { throw .missingClaim }

        guard now < (principal.isConnected ? grant.disconnect : grant.end) else { throw .expired }
        if let identity = grant.identity, revocations.hasLoggedOut(identity) { throw .loggedOut }
        return grant
    }

    /// Checks a logged-in user against a rule of `serve` or `admin.allow`.
    private static func authorizeUser(_ principal: Principal, grant: TokenGrant, by rule: AccessRules.Rule?)
        throws(DenialReason)
    {
        guard let rule else { throw .closed }
        try checkIPAllowlist(principal.address, of: rule)
        guard rule.admits(grant) else { throw .otherPerson }
    }

    private static func checkIPAllowlist(_ address: NumericAddress?, of rule: AccessRules.Rule) throws(DenialReason) {
        if rule.admitsEveryNetwork { return }
        guard let address else { throw .unknownNetwork }
        guard rule.admits(address) else { throw .otherNetwork }
    }
}
