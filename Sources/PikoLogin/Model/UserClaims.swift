// SPDX-License-Identifier: MIT
// The provider's claims about a user (OpenID Connect Core 5.1), and the identity that piko derives from them. Providers
// differ in how they name groups and verify email addresses. Plain values.

import PikoCore

struct UserClaims: Decodable, Sendable {
    let subject: String
    let nonce: String?
    let party: String?
    let expires: Bool
    /// The claim `auth_time`: when the user last authenticated; nil if the provider omits it.
    let loginTime: WallTime?
    private(set) var email: String?
    private(set) var isVerified: Bool
    /// Microsoft Entra's claim `xms_edov`: whether the account's Entra tenant owns the domain of the email address; nil
    /// if the claim is missing. It matters because a guest can set any address in their own tenant.
    let isOfOwner: Bool?
    /// Whether Google's claim `hd` is present: a Workspace or Cloud organization manages the account.
    private var hasHostedDomain: Bool
    private(set) var username: String?
    private(set) var groups: [String]?
    /// Microsoft Entra omits the groups of a user who is in more than 200.
    let hasTooManyGroups: Bool

    init(from decoder: any Decoder) throws {
        let values = try decoder.container(keyedBy: ClaimName.self)
        func value<Value: Decodable>(_ name: String, as type: Value.Type = String.self) -> Value? {
            // An optional claim of an unexpected type counts as missing.
            try? values.decode(type, forKey: ClaimName(stringValue: name))
        }
        // Some providers send booleans as numbers or strings.
        func isTrue(_ name: String) -> Bool {
            value(name, as: Bool.self) ?? (value(name, as: Int.self) == 1 || ["true", "1"].contains(value(name)))
        }

        subject = try values.decode(String.self, forKey: ClaimName(stringValue: "sub"))
        nonce = value("nonce")
        party = value("azp")
        expires = values.contains(ClaimName(stringValue: "exp"))
        loginTime = value("auth_time", as: Double.self).map { WallTime(unixSeconds: $0) }
        email = value("email")
        username = value("preferred_username")
        isVerified = value("email_verified", as: Bool.self) ?? (value("email_verified") == "true")
        isOfOwner = values.contains(ClaimName(stringValue: "xms_edov")) ? isTrue("xms_edov") : nil
        hasHostedDomain = value("hd", as: String.self)?.isEmpty == false

        // Cognito prefixes the claim's name, and Auth0's custom claims are named by URLs.
        let urls = values.allKeys.map(\.stringValue).filter { $0.hasSuffix("/groups") }.sorted()
        groups =
            (["groups", "cognito:groups"] + urls).lazy
            .compactMap { value($0, as: [String].self) ?? value($0).map { [$0] } }.first
        let elsewhere = value("_claim_names", as: [String: String].self)
        hasTooManyGroups = groups == nil && (elsewhere?["groups"] != nil || isTrue("hasgroups"))
    }

    /// Fills in claims from the userinfo endpoint, if they are about the same subject (OpenID Connect Core 5.3.2).
    mutating func mergeUserinfo(_ more: UserClaims) {
        guard more.subject == subject else { return }
        if email == nil || email == more.email && !isVerified {
            email = more.email
            isVerified = more.isVerified
            hasHostedDomain = hasHostedDomain || more.hasHostedDomain
        }
        username = username ?? more.username
        groups = groups ?? more.groups
    }

    /// The user's identity; nil if the provider sent an unusable name.
    /// - Parameter hint: set to advice for the operator's log if the email or the groups cannot be used fully.
    func makeIdentity(
        _ configuration: LoginConfiguration, rules: AccessRules, from start: WallTime, to end: WallTime,
        hint: inout String?
    ) -> SSOIdentity? {
        let trust = evaluateEmailTrust(under: configuration)
        hint = trust.hint
        let named = rules.referencedGroups(among: groups ?? [])
        let lacksGroups = rules.referencesGroups && groups == nil && hasTooManyGroups

        let identity = SSOIdentity(
            subject: subject, account: email ?? username ?? subject, hasAddress: trust.counts, groups: named,
            lacksGroups: lacksGroups, mark: rules.groupsDigest, start: start, end: end)

        if lacksGroups {
            hint = """
                the provider lists no groups, because there are too many: in Microsoft Entra, restrict the groups \
                claim to groups assigned to the application
                """
        } else if let identity, identity.groups.count < named.count {
            hint = "too many groups: only the first ones apply"
        }
        return identity
    }

    /// Whether access rules and services may use the email address, with advice for the operator's log.
    func evaluateEmailTrust(under configuration: LoginConfiguration) -> (counts: Bool, hint: String?) {
        guard let email else { return (false, nil) }
        if configuration.isMicrosoft, isOfOwner == false {
            return (false, "the address may be forged: it is not from the account's own tenant; use groups in rules")
        }
        // Google verifies the address of a private account once. The account outlives the mailbox.
        if configuration.isGoogle, !hasHostedDomain, !configuration.trustEmail,
            !["@gmail.com", "@googlemail.com"].contains(where: email.lowercased().hasSuffix)
        {
            return (false, "this private Google account may no longer own its address; see login.trust_email")
        }
        if isVerified { return (true, nil) }
        guard configuration.trustEmail else {
            return (false, "the provider has not verified this address; see login.trust_email")
        }
        guard configuration.isMicrosoft, isOfOwner == nil else { return (true, nil) }
        return (
            true,
            "guests can have any address: in Microsoft Entra, add the optional claims email and xms_edov to ID tokens"
        )
    }
}

extension OAuthLoginState {
    /// The tolerance for a provider whose clock is behind this node's clock.
    private static let leeway = TimeAmount.seconds(60)

    /// Whether the provider has authenticated the user again. Returns true if that was not required, and nil if the
    /// provider sent no `auth_time`.
    func isReauthenticationSatisfied(by claims: UserClaims) -> Bool? {
        forcesPrompt ? claims.loginTime.map { $0 + Self.leeway > start } : true
    }
}
