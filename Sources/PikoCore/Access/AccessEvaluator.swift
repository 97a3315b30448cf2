// SPDX-License-Identifier: MIT
// Decides whether `access` allows a request or a TCP connection. Pure: the caller finds the login, verifies the token
// and passes the time in. `Permissions` has the rules.

/// A request for an endpoint, or a TCP connection to it. It borrows the head, and must not outlive it.
public struct AccessAttempt {
    public let head: RequestHead
    public let site: Site
    public let isTCP: Bool
    /// The client's IP address; nil if it is unknown.
    public let address: NumericAddress?
    /// The endpoint or route that a token must permit.
    let scope: String
    /// nil unless the client asks a network listener for one.
    let target: NetworkTarget?
    /// The client has connected to a public port that needs no token.
    public var isAtOpenPort = false

    public init(_ head: RequestHead, resolution: ResolvedRequest, from address: NumericAddress? = nil) {
        self.head = head
        site = resolution.site
        isTCP = resolution.speaks != .http
        scope = resolution.scope
        target = resolution.speaks == .network ? ReservedPath.parseNetworkPath(head.pathAndQuery)?.target : nil
        self.address = address
    }

    public var endpoint: String { site.endpoint }
    var isCrossOriginAction: Bool { site.isUnsafeCrossOriginRequest(head) }
}

/// The result of an `AccessEvaluator`.
public enum AccessVerdict {
    /// The request is allowed. The grant identifies the client, and is nil if the rule allows everyone.
    case pass(TokenGrant?)
    /// The request is a CORS preflight, which goes to the service without credentials.
    case passPreflight
    case refuse(AccessRefusal)
}

/// Decides about one request. Use the first verdict that applies: `anonymousVerdict`, then `verdict(forLogin:)`, then
/// `verdict(forToken:)`.
public struct AccessEvaluator<Lookup: RevocationLookup> {
    private let attempt: AccessAttempt
    /// The rule that matches the request; nil if none does.
    public let rule: AccessRules.Rule?
    private let workloads: WorkloadList
    private let revocations: Lookup
    private let now: WallTime

    public init(
        _ attempt: AccessAttempt, by rule: AccessRules.Rule?, workloads: WorkloadList = WorkloadList(),
        revocations: Lookup, now: WallTime
    ) {
        self.attempt = attempt
        self.rule = rule
        self.workloads = workloads
        self.revocations = revocations
        self.now = now
    }

    private func denialReason(for grant: TokenGrant?) -> DenialReason? {
        var principal = Principal(grant, from: attempt.address)
        principal.isAtOpenPort = attempt.isAtOpenPort
        principal.target = attempt.target
        return Permissions.denialReason(
            for: principal, using: attempt.scope, by: rule, workloads: workloads, revocations: revocations, now: now)
    }

    /// The verdict that needs no credentials; nil if the client has to authenticate.
    public var anonymousVerdict: AccessVerdict? {
        switch denialReason(for: nil) {
        case nil: .pass(nil)
        case .unidentified: rule?.takesPreflight == true && attempt.head.isCORSPreflight ? .passPreflight : nil
        case .unknownNetwork: .refuse(.unknownNetwork)
        case .otherNetwork: .refuse(.otherNetwork)
        default: .refuse(.closed)
        }
    }

    /// Whether the caller must check the login cookie. A cookie never authorizes a cross-origin action, so it is
    /// skipped for such a request if the request has a token.
    public var readsLogin: Bool {
        guard let rule, rule.admitsPeople else { return false }
        // A malformed token is treated as missing, so the cookie is checked.
        return !rule.admitsTokens || !attempt.isCrossOriginAction || (try? attempt.head.presentedToken()) == nil
    }

    /// Decides whether a user who has logged in with single sign-on may make the request.
    /// - Parameter isKnown: true if this login was already allowed here and nothing has changed since. The rule is then
    ///   not checked again.
    public func verdict(forLogin grant: TokenGrant, isKnown: Bool = false) -> AccessVerdict {
        guard let identity = grant.identity else { return .refuse(.unidentified(.invalid)) }
        return switch isKnown ? nil : denialReason(for: grant) {
        case nil: attempt.isCrossOriginAction ? .refuse(.foreignOrigin) : .pass(grant)
        case .revoked: .refuse(.revoked(identity))
        default: .refuse(.otherPerson(identity))
        }
    }

    /// The verdict on a token. A valid token is enough, even if the rule denies the logged-in user.
    /// - Parameters:
    ///   - verdict: the result of verifying the token.
    ///   - isPassword: the token is the password of Basic authentication, which browsers resend automatically.
    ///   - person: the user who has logged in, if any.
    public func verdict(
        forToken verdict: Result<TokenGrant, TokenFault>, isPassword: Bool = false, of person: SSOIdentity?,
        rules: AccessRules
    ) -> AccessVerdict {
        var fault = TokenFault.missing
        switch verdict {
        case .success(let grant):
            guard let denial = denialReason(for: grant) else {
                return isPassword && attempt.isCrossOriginAction ? .refuse(.foreignOrigin) : .pass(grant)
            }
            fault = TokenFault(denial)
        case .failure(let reason): fault = reason
        }

        // If the groups in the rules have changed since the user logged in, ask for a new login, which may be allowed.
        guard let person, !person.hasStaleGroups(by: rules, now: now) else { return .refuse(.unidentified(fault)) }
        return .refuse(.otherPerson(person))
    }
}

extension SSOIdentity {
    /// A login younger than this never counts as outdated, because other nodes may still issue logins under the old
    /// rules.
    private static let settlingTime: TimeAmount = .minutes(1)

    /// Whether the set of groups in the access rules has changed since the user logged in. A login stores only those
    /// groups, so a new login may get more access.
    public func hasStaleGroups(by rules: AccessRules, now: WallTime) -> Bool {
        mark != rules.groupsDigest && start + Self.settlingTime < now
    }
}
