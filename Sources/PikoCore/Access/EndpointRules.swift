// SPDX-License-Identifier: MIT
// The rules of `access` that can apply to one endpoint or route, and which of them applies to a path. They are
// collected once per site, so that a request does not search all rules. Plain values.

struct EndpointRules: Sendable {
    /// A rule for a path, and where that path lies relative to the route.
    private struct PathRule: Sendable {
        enum RelationToRoute: Sendable {
            /// The rule's path is the route, or contains it.
            case around
            /// The rule's path is below the route, and `rest` is the part after the route. If there is no route, every
            /// rule's path has this case.
            case inside(rest: String)
            /// The rule's path and the route do not overlap.
            case beside
        }

        let path: String
        let place: RelationToRoute
        let rule: AccessRules.Rule
        /// Whether the pattern has no wildcard.
        let namesEndpoint: Bool
    }

    /// The rule that applies to a request.
    struct RuleMatch: Sendable {
        /// nil: the endpoint is closed.
        var rule: AccessRules.Rule?
        /// Whether a rule for a path allows everyone. Such a request may reach only HTTP services, because other
        /// services ignore paths.
        var isOpenPath = false
        /// If `isOpenPath` is set: the rule that would apply if the public path rule did not exist.
        var enclosing: AccessRules.Rule?
        /// Whether only a wildcard such as `*/hooks` opens the path. It says nothing about the endpoint's protocol.
        var isOpenedByWildcard = false
    }

    /// Trying this many path rules is faster than asking the index.
    private static let maxUnindexed = 4

    /// The path of the route, such as "api"; empty for a whole endpoint.
    let route: String
    /// The rule for the route itself, ignoring rules for paths below it.
    private(set) var rule: AccessRules.Rule?
    /// The rule for the whole endpoint. `paths` has the path rules that precede it.
    private var whole: AccessRules.Rule?
    private var paths: [PathRule] = []
    private var index = PathRuleIndex()
    /// The path rules with an IP allowlist, which also apply to TCP clients. Only rules that name the endpoint exactly
    /// count: a path rule for `*` would otherwise restrict every TCP endpoint, such as a database.
    private var pathGuards: AccessRules.Rule?
    /// How many bytes of a path the rules compare; 0: the path does not matter.
    private(set) var pathLength = 0

    /// - Parameter access: nil denies all clients.
    init(for endpoint: String, by access: AccessRules?) {
        route = EndpointName.routePath(of: endpoint)
        if !route.isEmpty { pathLength = route.utf8.count + 1 }

        guard let access else { return }
        guard access.isConfigured else {
            whole = access.firstRule
            rule = whole
            return
        }

        // Always decode the path: a reload may add a path rule, and then checks open requests against it.
        pathLength = max(pathLength, 1)
        access.forEachMatchingPattern(of: endpoint) { scope, rule in
            if self.rule == nil, scope.contains(route: route) { self.rule = rule }
            guard !scope.part.isEmpty else {
                whole = rule
                return false
            }

            let place = self.relationToRoute(of: scope)
            addToIndex(path: scope.part, place: place)
            paths.append(PathRule(path: scope.part, place: place, rule: rule, namesEndpoint: scope.endpoints.isExact))
            pathLength = max(pathLength, scope.part.utf8.count + 1)
            if case .inside = place, !rule.admitsEveryNetwork, rule.admitsEveryone, scope.endpoints.isExact {
                pathGuards = rule.intersection(pathGuards)
            }
            return true
        }
    }

    /// Adds the next rule under each path that `mayApply` compares.
    private mutating func addToIndex(path: String, place: PathRule.RelationToRoute) {
        if case .around = place { return index.add(paths.count, for: nil) }
        index.add(paths.count, for: path)
        if case .inside(let rest) = place, !route.isEmpty { index.add(paths.count, for: rest) }
    }

    private func relationToRoute(of scope: EndpointRoutePattern) -> PathRule.RelationToRoute {
        if scope.contains(route: route) { return .around }
        if route.isEmpty { return .inside(rest: scope.part) }
        guard EndpointName.isRoute(scope.part, within: route) else { return .beside }
        return .inside(rest: String(scope.part.dropFirst(route.count + 1)))
    }

    /// Finds the rule for a request path: the first one that matches under every interpretation of the path. If the
    /// path is ambiguous and may also match earlier rules, the client must satisfy those too.
    /// - Parameter ownsHost: true if a custom domain maps to the route, so that every path belongs to the route.
    func match(path: DecodedPath, ownsHost: Bool) -> RuleMatch {
        if paths.isEmpty { return RuleMatch(rule: whole) }
        var earlier: AccessRules.Rule?
        var opening: AccessRules.Rule?
        var deciding = whole
        var isNamed = false

        let candidates = paths.count > Self.maxUnindexed ? index.candidates(for: path) : nil
        for step in 0..<(candidates?.count ?? paths.count) {
            if step > 0, let candidates, candidates[step] == candidates[step - 1] { continue }
            let entry = paths[candidates?[step] ?? step]
            let isOpen = entry.rule.admitsEveryone
            if isOpen, entry.namesEndpoint, certainlyApplies(entry, to: path, ownsHost: ownsHost) {
                isNamed = isNamed || opening == nil || entry.rule.admitsAll
            }
            if opening != nil, isOpen { continue }
            guard certainlyApplies(entry, to: path, ownsHost: ownsHost) else {
                if !entry.rule.admitsAll, mayApply(entry, to: path, ownsHost: ownsHost) {
                    earlier = entry.rule.intersection(earlier)
                }
                continue
            }
            guard isOpen else {
                deciding = entry.rule
                break
            }
            opening = entry.rule.intersection(earlier)
        }

        guard let opening else { return RuleMatch(rule: deciding?.intersection(earlier)) }
        return RuleMatch(
            rule: opening, isOpenPath: true, enclosing: deciding?.intersection(earlier), isOpenedByWildcard: !isNamed)
    }

    /// Finds the rule for a TCP, TLS or UDP client. Such a client has no path, so a public path gives it no access. A
    /// TCP client can still request any path inside its connection, so the IP allowlists of path rules apply to it.
    func matchForNonHTTPClient(isUDP: Bool) -> RuleMatch {
        var earlier = isUDP ? nil : pathGuards
        for position in index.general {
            let entry = paths[position]
            if !entry.rule.admitsEveryone { return RuleMatch(rule: entry.rule.intersection(earlier)) }
            earlier = entry.rule.intersection(earlier)
        }
        return RuleMatch(rule: whole?.intersection(earlier))
    }

    private func certainlyApplies(_ entry: PathRule, to path: DecodedPath, ownsHost: Bool) -> Bool {
        switch entry.place {
        case .beside: false
        // The rule covers the route's whole service, so it applies to any path that is certainly within the rule's
        // path.
        case .around: ownsHost || path.isCertainly(in: entry.path)
        case .inside: (path.isPlain || !entry.rule.admitsEveryone) && path.isCertainly(in: entry.path)
        }
    }

    private func mayApply(_ entry: PathRule, to path: DecodedPath, ownsHost: Bool) -> Bool {
        switch entry.place {
        case .around: true
        case .beside: !ownsHost && path.mayBe(in: entry.path)
        // An agent that strips its route (/api) forwards paths outside of it unchanged. So the service sees /admin both
        // for /api/admin and for /admin, and the rule for /api/admin must apply to both.
        case .inside(let rest):
            path.mayBe(in: entry.path) || !route.isEmpty && !path.isCertainly(in: route) && path.mayBe(in: rest)
        }
    }
}
