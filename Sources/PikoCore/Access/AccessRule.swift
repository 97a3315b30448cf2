// SPDX-License-Identifier: MIT
// An element of `access` or `serve`: who may use or serve which endpoints. The configured values and their keys;
// AccessRules decides with them. Plain values.

public struct AccessRule: Hashable, Sendable {
    /// The endpoints that the rule is for: names or prefixes, in any case, and parts of them, such as shop/hooks.
    public var endpoints: [String] = []
    /// Who may use them (Admitted).
    public var allow: [String] = []
    /// Where clients must be, in addition. Empty: anywhere.
    public var networks: [String] = []
    /// Browsers may ask for permission first (CORS), which they do without a login.
    public var preflight = false

    public init() {}

    /// Whether it lets everybody in.
    var opens: Bool { allow.contains { Admitted($0) == .everyone } }

    static var keys: [ConfigurationKey<Self>] {
        [
            .init(
                "endpoints", \.endpoints, .texts.neverEmpty("names of endpoints, or [\"*\"] for all"),
                "Endpoints that the rule matches, such as db-*, or path routes, such as shop/hooks. * means all."),
            .init(
                "allow", \.allow, .admitted.neverEmpty(),
                """
                Who may use the endpoints: 'everyone', 'token' (clients with a valid token), or SSO users as \
                ann@example.com, *@example.com or group:NAME.
                """),
            .init(
                "networks", \.networks, .networks.neverEmpty(),
                "IP allowlist (CIDR) that clients must also match, such as 10.0.0.0/8. Default: any."),
            .init(
                "preflight", \.preflight, .boolean,
                "Allow CORS preflight requests, which browsers send without credentials."),
        ]
    }

    /// `name` identifies the rule in errors.
    func check(_ name: String) throws(ConfigurationError) {
        if endpoints.isEmpty { throw ConfigurationError("\(name).endpoints: expected names of endpoints") }
        if allow.isEmpty { throw ConfigurationError("\(name).allow: expected who may use the endpoints") }
        for text in endpoints {
            guard RuleScope(text) != nil else {
                throw .expected(
                    "a name such as shop or dev-*, or a path route such as shop/hooks", at: "\(name).endpoints",
                    got: text)
            }
        }
    }
}

/// Whom a rule lets in.
enum Admitted: Equatable, Sendable {
    case everyone
    /// Everybody with a token for the endpoint.
    case token
    /// The person with this email address.
    case address(BearerName)
    /// All people whose address ends with this text, such as "@example.com".
    case domain(String)
    /// The members of a group, as the provider spells it.
    case group(String)

    static let expected = "everyone, token, addresses such as ann@example.com or *@example.com, or group:NAME"

    /// Reads an element of `allow`. Returns nil for anything else.
    init?(_ text: String) {
        let name = BearerName(text)
        if name.text == "everyone" {
            self = .everyone
        } else if name.text == "token" {
            self = .token
        } else if name.text.hasPrefix("group:") {
            let group = text.trimmed.dropFirst("group:".count).trimmed
            guard !group.isEmpty else { return nil }
            self = .group(group)
        } else {
            let parts = name.text.split(separator: "@", omittingEmptySubsequences: false)
            guard parts.count == 2, !parts[0].isEmpty, !parts[1].isEmpty, !name.text.contains(where: \.isWhitespace),
                !parts[1].contains("*"), parts[0] == "*" || !parts[0].contains("*")
            else { return nil }
            self = parts[0] == "*" ? .domain("@\(parts[1])") : .address(name)
        }
    }

    /// Whether it lets people in after a login.
    var isPerson: Bool { self != .everyone && self != .token }

    func fits(_ identity: Identity) -> Bool {
        switch self {
        case .everyone: true
        case .token: false
        case .address(let address): identity.hasAddress && BearerName(identity.account) == address
        case .domain(let end): identity.hasAddress && BearerName(identity.account).text.hasSuffix(end)
        case .group(let name): identity.groups.contains(name)
        }
    }
}

extension [Admitted] {
    /// - Parameter grant: a token or a login that counts; nil if the client needs neither.
    func admit(_ grant: TokenGrant?) -> Bool {
        if let identity = grant?.identity { return contains { $0.fits(identity) } }
        return contains(.everyone) || grant != nil && contains(.token)
    }
}

extension ValueType<[String]> {
    /// Who may do something (Admitted).
    static var admitted: Self { .texts("a list of \(Admitted.expected)") { Admitted($0) != nil } }
}
