// SPDX-License-Identifier: MIT
// Finds the rule in `access`, `serve` or `admin.allow` that applies to an endpoint, for `Permissions`. A plain value.

/// One element of a rule's `endpoints`: a name or a prefix in lower case, optionally with a path route.
package struct EndpointRoutePattern {
    package let endpoints: EndpointPattern
    /// The path route without its first "/". Empty: each matching endpoint with all its routes.
    package let part: String

    /// Returns nil if the text is no valid pattern.
    package init?(_ text: String) {
        let name = text.prefix { $0 != "/" }
        part = String(text.dropFirst(name.count + 1))
        let isPart = name.count < text.count
        guard let endpoints = EndpointPattern(name.lowercased()), !isPart || Self.isValidRoutePath(part) else {
            return nil
        }
        self.endpoints = endpoints
    }

    private static func isValidRoutePath(_ part: String) -> Bool {
        !part.isEmpty && part.last != "/" && !part.contains("*")
            && part.utf8.allSatisfy(UnambiguousPath.isAllowedUnescaped)
            && Array("/\(part)".utf8).withUnsafeBytes { UnambiguousPath($0) != nil }
    }

    /// Whether the scope includes this route. An empty route stands for the whole endpoint.
    func contains(route part: String) -> Bool {
        self.part.isEmpty || !part.isEmpty && EndpointName.isRoute(part, within: self.part)
    }

    /// The same for all spellings of the pattern.
    package var text: String { part.isEmpty ? endpoints.text : "\(endpoints.text)/\(part)" }

    /// The texts of all patterns that match everything that this one matches.
    package var coveringTexts: [String] {
        let routes = ["", "/\(part)"] + part.indices.filter { part[$0] == "/" }.map { "/\(part[..<$0])" }
        return part.isEmpty
            ? endpoints.coveringTexts : endpoints.coveringTexts.flatMap { name in routes.map { name + $0 } }
    }
}

/// An ordered list of rules. The first one that matches an endpoint applies. If none matches, access is denied.
public struct AccessRules: Sendable {
    /// One rule, or the intersection of several that all apply.
    public final class Rule: Sendable {
        fileprivate let scopes: [EndpointRoutePattern]
        /// The rule as it is configured; nil for an intersection.
        let source: AccessRule?
        /// `allow` and `networks` of each combined rule. Rules without an IP allowlist add nothing to `networks`.
        private let admitted: [[AllowEntry]]
        private let networks: [TrustedProxies]
        /// Whether CORS preflight requests are allowed without credentials.
        public let takesPreflight: Bool
        public let admitsEveryone: Bool
        public let admitsTokens: Bool
        /// Whether the rule allows some users after single sign-on.
        public let admitsPeople: Bool

        fileprivate convenience init(_ rule: AccessRule) {
            self.init(
                scopes: rule.endpoints.compactMap { EndpointRoutePattern($0) },
                admitted: [rule.allow.compactMap { AllowEntry($0) }],
                networks: rule.networks.isEmpty ? [] : [TrustedProxies(rule.networks)], takesPreflight: rule.preflight,
                source: rule)
        }

        private init(
            scopes: [EndpointRoutePattern], admitted: [[AllowEntry]], networks: [TrustedProxies], takesPreflight: Bool,
            source: AccessRule? = nil
        ) {
            self.source = source
            self.scopes = scopes
            self.admitted = admitted
            self.networks = networks
            self.takesPreflight = takesPreflight

            let closed = admitted.filter { !$0.contains(.everyone) }
            let deciding = closed.isEmpty ? admitted : closed
            admitsEveryone = closed.isEmpty
            admitsTokens = deciding.allSatisfy { $0.contains(.token) }
            admitsPeople = deciding.allSatisfy { $0.contains(where: \.isPerson) }
        }

        /// The rule that allows only the clients that both rules allow.
        func intersection(_ other: Rule?) -> Rule {
            guard let other, other !== self else { return self }
            return Rule(
                scopes: [], admitted: admitted + other.admitted, networks: networks + other.networks,
                takesPreflight: [self, other].allSatisfy { $0.takesPreflight || $0.admitsEveryone })
        }

        /// - Parameter grant: a token or a login that is valid.
        func admits(_ grant: TokenGrant) -> Bool { admitted.allSatisfy { $0.allowsClient(grant) } }

        /// Whether the rule would allow the token or login even without its `everyone` entries.
        func admitsExplicitly(_ grant: TokenGrant) -> Bool {
            admitted.allSatisfy { $0.filter { $0 != .everyone }.allowsClient(grant) }
        }

        /// Whether clients of a public TCP or UDP port (`ports`) are exempt from this rule's token requirement. Only a
        /// rule for the endpoint pattern `*` exempts them; a rule that names the endpoint does not.
        var yieldsToOpenPorts: Bool { admitsTokens && scopes.contains { $0.part.isEmpty && $0.endpoints.text == "*" } }

        /// Whether a pattern without a wildcard matches the endpoint; false for an intersection.
        func names(_ endpoint: String) -> Bool {
            let name: String = EndpointName.withoutRoute(endpoint).lowercased()
            return scopes.contains { $0.endpoints.isExact && $0.endpoints.matches(name) }
        }

        /// Whether the rule has no IP allowlist.
        public var admitsEveryNetwork: Bool { networks.isEmpty }
        public func admits(_ address: NumericAddress) -> Bool { networks.allSatisfy { $0.contains(address) } }

        /// Whether the rule allows every client from every network.
        var admitsAll: Bool { admitsEveryone && admitsEveryNetwork }
    }

    private let rules: EndpointPatternIndex<Rule>
    /// Whether `access` is set. If not, `rules` has a single rule that is derived from `proxy.auth`.
    private(set) var isConfigured = true
    /// Whether clients need a certificate, whatever their rule.
    private(set) var needsCertificate = false
    /// `proxy.shared_caching`.
    private var sharedCaching: [EndpointRoutePattern] = []
    /// The groups that appear in any `allow` list.
    private let groups: Set<String>
    /// A hash of `groups` that is the same on all nodes. Logins store it, to detect that the set has changed.
    public let groupsDigest: UInt32
    /// A hash of the rules, to detect a change. It is valid only within this process.
    public let id: Int

    /// - Parameter others: the rules of other sections. Only their group names are used, which are added to `groups`.
    public init(_ rules: [AccessRule], besides others: [AccessRule] = []) {
        self.rules = EndpointPatternIndex(rules.map { Rule($0) }) { $0.scopes.map(\.endpoints) }
        id = rules.hashValue

        let admitted = (rules + others).flatMap { $0.allow.compactMap { AllowEntry($0) } }
        var groups: Set<String> = []
        for case .group(let name) in admitted { groups.insert(name) }
        self.groups = groups
        groupsDigest = StableHash.fnv1a32(groups.sorted().joined(separator: "\n"))
    }

    /// The rules for clients: `access`, or without it `proxy.auth` for all endpoints.
    public init(forClientsOf server: ServerConfiguration) {
        var all = AccessRule()
        all.endpoints = ["*"]
        all.allow = [server.proxy.auth.isEnabled ? "token" : "everyone"]
        self.init(server.access.isEmpty ? [all] : server.access, besides: server.serve + [server.admin.rule])
        isConfigured = !server.access.isEmpty
        needsCertificate = !server.proxy.tls.clientCAs.isEmpty
        sharedCaching = server.proxy.sharedCaching.compactMap { EndpointRoutePattern($0) }
    }

    /// Whether the cache in front checks access to this endpoint or route itself.
    func allowsSharedCaching(of endpoint: String) -> Bool {
        sharedCaching.contains {
            $0.endpoints.matches(EndpointName.withoutRoute(endpoint).lowercased())
                && $0.contains(route: EndpointName.routePath(of: endpoint))
        }
    }

    var firstRule: Rule? { rules.all.first }

    public var referencesGroups: Bool { !groups.isEmpty }

    /// Filters a user's groups to those that appear in rules.
    public func referencedGroups(among groups: [String]) -> [String] { groups.filter(self.groups.contains) }

    /// The rule that applies to an endpoint; nil if none does. Case is ignored, as it is in host names.
    public func rule(for endpoint: String) -> Rule? { EndpointRules(for: endpoint, by: self).rule }

    /// Calls `visit` for each pattern that matches the endpoint or one of its paths, in rule order, until it returns
    /// false.
    func forEachMatchingPattern(of endpoint: String, while visit: (EndpointRoutePattern, Rule) -> Bool) {
        let name = EndpointName.withoutRoute(endpoint).lowercased()
        for rule in rules.candidates(for: name) {
            // If a rule matches the whole endpoint, skip its patterns for single paths, which are redundant.
            if let whole = rule.scopes.first(where: { $0.part.isEmpty && $0.endpoints.matches(name) }) {
                guard visit(whole, rule) else { return }
                continue
            }
            for scope in rule.scopes where scope.endpoints.matches(name) {
                guard visit(scope, rule) else { return }
            }
        }
    }

    /// The endpoint patterns of the rules that allow this grant. An earlier rule can still deny some of them.
    func endpointPatterns(admitting grant: TokenGrant) -> [String] {
        rules.all.filter { $0.admits(grant) }.flatMap { $0.scopes.filter(\.part.isEmpty).map(\.endpoints.text) }
    }

    /// Whether the group appears in any rule.
    public func references(group: String) -> Bool { groups.contains(group) }
}
