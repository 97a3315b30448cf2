// SPDX-License-Identifier: MIT
// Finds the rule in `access`, `serve` or `admin.allow` that decides about an endpoint. A plain value without clock and
// sockets. Permissions asks it.

/// An element of `endpoints` of a rule: a name or a prefix, in lower case, and perhaps a part of these endpoints.
struct RuleScope {
    let endpoints: EndpointPattern
    /// A path without its first "/". Empty: the whole endpoints, with their parts.
    let part: String

    /// Returns nil if the text is nothing of that kind.
    init?(_ text: String) {
        let name = text.prefix { $0 != "/" }
        part = String(text.dropFirst(name.count + 1))
        let isPart = name.count < text.count
        guard let endpoints = EndpointPattern(name.lowercased()),
            !isPart || !part.isEmpty && part.last != "/" && !part.contains("*") && PlainPath("/\(part)".utf8) != nil
        else { return nil }
        self.endpoints = endpoints
    }

    /// Whether the rule decides about a part; empty: about whole endpoints.
    func has(_ part: String) -> Bool {
        self.part.isEmpty || !part.isEmpty && EndpointName.isPart(part, within: self.part)
    }

    /// Whether this scope has everything that the other one has.
    func covers(_ other: Self) -> Bool {
        endpoints.covers(other.endpoints)
            && (part.isEmpty || PlainPath("/\(other.part)".utf8)?.isWithin(part) ?? false)
    }
}

/// The rules of a server. The first one whose endpoints fit decides; an endpoint that no rule fits is closed.
public struct AccessRules: Sendable {
    /// One rule.
    public final class Rule: Sendable {
        fileprivate let scopes: [RuleScope]
        private let admitted: [Admitted]
        /// nil if clients may be anywhere.
        private let networks: TrustedProxies?
        /// Browsers may ask for permission first, without a login.
        public let takesPreflight: Bool
        public let admitsEveryone: Bool
        public let admitsTokens: Bool
        /// Whether some people may use the endpoints after a login.
        public let admitsPeople: Bool

        fileprivate init(_ rule: AccessRule) {
            scopes = rule.endpoints.compactMap { RuleScope($0) }
            admitted = rule.allow.compactMap { Admitted($0) }
            networks = rule.networks.isEmpty ? nil : TrustedProxies(rule.networks)
            takesPreflight = rule.preflight
            admitsEveryone = admitted.contains(.everyone)
            admitsTokens = admitted.contains(.token)
            admitsPeople = admitted.contains { $0.isPerson }
        }

        /// - Parameter grant: a token or a login that counts.
        func admits(_ grant: TokenGrant) -> Bool { admitted.admit(grant) }

        /// Whether clients may be anywhere.
        public var admitsEveryNetwork: Bool { networks == nil }
        public func admits(_ address: NumericAddress) -> Bool { networks?.contains(address) ?? true }
    }

    private let rules: PatternIndex<Rule>
    /// Whether a rule opens parts of endpoints, and whether it does so for certain networks.
    public let openParts: Bool
    public let openPartsToNetworks: Bool
    /// The groups that rules name.
    private let groups: Set<String>
    /// Differs if rules name other groups.
    public let mark: UInt32
    /// Differs for other rules. Only this process understands it.
    public let id: Int

    /// - Parameter others: rules for something else, whose groups matter, too.
    public init(_ rules: [AccessRule], besides others: [AccessRule] = []) {
        self.rules = PatternIndex(rules.map { Rule($0) }) { $0.scopes.map(\.endpoints) }
        let openings = self.rules.all.filter { $0.scopes.contains { !$0.part.isEmpty } }
        openParts = !openings.isEmpty
        openPartsToNetworks = openings.contains { !$0.admitsEveryNetwork }
        id = rules.hashValue
        let admitted = (rules + others).flatMap { $0.allow.compactMap { Admitted($0) } }
        var groups: Set<String> = []
        for case .group(let name) in admitted { groups.insert(name) }
        self.groups = groups
        // FNV-1a: the same on all nodes.
        mark = groups.sorted().joined(separator: "\n").utf8.reduce(2_166_136_261) { ($0 ^ UInt32($1)) &* 16_777_619 }
    }

    /// Whether any rule names a group.
    public var nameGroups: Bool { !groups.isEmpty }

    /// Those of a person's groups that rules name.
    public func named(_ groups: [String]) -> [String] { groups.filter(self.groups.contains) }

    /// The rule that decides about an endpoint; nil if the endpoint is closed. The case of names does not matter: the
    /// host name of an endpoint has none.
    public func rule(for endpoint: String) -> Rule? {
        let (name, part) = (EndpointName.whole(endpoint).lowercased(), EndpointName.part(endpoint))
        return rules.candidates(for: name).first { $0.scopes.contains { $0.endpoints.matches(name) && $0.has(part) } }
    }

    /// The endpoints of the rules that admit somebody. An earlier rule can refuse some of them.
    func names(for grant: TokenGrant) -> [String] {
        rules.all.filter { $0.admits(grant) }.flatMap { $0.scopes.filter(\.part.isEmpty).map(\.endpoints.text) }
    }

    /// Whether the rules name all groups of a list.
    public func know(_ group: String) -> Bool { groups.contains(group) }

    /// Whether a rule opens the path to everybody, although the rest of the endpoint may be closed.
    /// - Parameter address: nil if unknown.
    public func opens(_ path: PlainPath, of endpoint: String, to address: NumericAddress?) -> Bool {
        let (name, part) = (EndpointName.whole(endpoint).lowercased(), EndpointName.part(endpoint))
        for rule in rules.candidates(for: name) {
            let scopes = rule.scopes.filter { $0.endpoints.matches(name) }
            let isHere = rule.admitsEveryNetwork || address.map(rule.admits) ?? false
            if rule.admitsEveryone, isHere, scopes.contains(where: { !$0.part.isEmpty && path.isWithin($0.part) }) {
                return true
            }
            // This one decides about everything else.
            if scopes.contains(where: { $0.has(part) }) { return false }
        }
        return false
    }

    /// The indices of the rules that never decide, because earlier ones fit all of their endpoints.
    static func unreached(_ rules: [AccessRule]) -> [Int] {
        // By the texts of their patterns, so that thousands of rules are not compared with each other.
        var earlier: [String: [RuleScope]] = [:]
        return rules.indices.filter { index in
            let scopes = rules[index].endpoints.compactMap { RuleScope($0) }
            defer { for scope in scopes { earlier[scope.endpoints.text, default: []].append(scope) } }
            return scopes.allSatisfy { scope in
                scope.endpoints.coveringTexts.contains { earlier[$0]?.contains { $0.covers(scope) } ?? false }
            }
        }
    }
}
