// SPDX-License-Identifier: MIT
// An element of `access` or `serve`: who may use or serve which endpoints. The configured values;
// AccessRules decides with them. Plain values.

public struct AccessRule: Hashable, Sendable {
    /// The endpoints that the rule matches: names or prefixes, in any case, and path routes such as shop/hooks.
    public var endpoints: [String] = []
    /// Who may use the endpoints, as `AllowEntry` texts.
    public var allow: [String] = []
    /// The IP allowlist (CIDR) that clients must also match. Empty: any address.
    public var networks: [String] = []
    /// Allows CORS preflight requests, which browsers send without credentials.
    public var preflight = false

    public init() {}

    package var allowsEveryone: Bool { allow.contains { AllowEntry($0) == .everyone } }
}

/// One element of a rule's `allow` list.
package enum AllowEntry: Hashable, Sendable {
    case everyone
    /// Any client with a token for the endpoint.
    case token
    /// The person with this email address.
    case address(PrincipalName)
    /// All users whose address ends with this text, such as "@example.com".
    case domain(String)
    /// The members of a group, as the provider spells it.
    case group(String)

    package static let expected = "everyone, token, addresses such as ann@example.com or *@example.com, or group:NAME"

    /// Reads an element of `allow`. Returns nil for anything else.
    package init?(_ text: String) {
        let name = PrincipalName(text)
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

    /// Whether the entry matches users who log in with single sign-on.
    package var isPerson: Bool { self != .everyone && self != .token }

    func matches(_ identity: SSOIdentity) -> Bool {
        switch self {
        case .everyone: true
        case .token: false
        case .address(let address): identity.hasAddress && PrincipalName(identity.account) == address
        case .domain(let end): identity.hasAddress && PrincipalName(identity.account).text.hasSuffix(end)
        case .group(let name): identity.groups.contains(name)
        }
    }
}

extension [AllowEntry] {
    /// - Parameter grant: the client's valid token or login; nil for an anonymous client.
    func allowsClient(_ grant: TokenGrant?) -> Bool {
        if let identity = grant?.identity { return contains { $0.matches(identity) } }
        return contains(.everyone) || grant != nil && contains(.token)
    }
}
