// SPDX-License-Identifier: MIT
// The interface of a policy: a rule for the requests and TCP connections of a port, or of an agent's listener.
// PolicyList.swift has the server's policies in their order, and ListenerPolicies.swift has the agent's.

import PikoCore
import PikoTokens

/// A rule for requests and TCP connections. Loop-confined. It is built from the configuration, and rebuilt on each
/// reload. State that must survive a reload, such as counters, belongs to the node.
package protocol Policy {
    /// Decides about a request. Rules for certain endpoints look at `request.endpoint`.
    func decide(about request: any PolicyInput) -> PolicyDecision
}

/// A policy's decision about a request. To change the head for the next hop, a policy changes `PolicyInput.edits` and
/// returns `pass`.
package enum PolicyDecision {
    /// The next policy decides.
    case pass
    case refuse(ProxyError)
    /// Refuses with a response of the policy's own, such as `LocalResponse(403, "country not allowed")`.
    indirect case answer(LocalResponse)
    /// The policy needs an asynchronous lookup first. Afterwards all policies run again, and this one reads the result
    /// with `lookupResult`.
    indirect case wait(PolicyLookup)
}

/// An asynchronous step that a policy needs for its decision, such as verifying a token.
package struct PolicyLookup {
    /// A safety net: every lookup has a shorter timeout of its own.
    package static let timeout: TimeAmount = .minutes(2)

    /// Starts the lookup and returns a function that cancels it. Unless it is cancelled, `done` runs once, in a later
    /// loop turn.
    package let start: (_ done: @escaping (_ finding: Any) -> Void) -> () -> Void
    /// Runs the lookup synchronously, for requests that cannot wait because their head is too long to stay unread.
    let runNow: () -> Any
    /// The type of the policy that started the lookup.
    fileprivate(set) var policy: ObjectIdentifier?

    package init(
        start: @escaping (_ done: @escaping (_ finding: Any) -> Void) -> () -> Void,
        runNow: @escaping () -> Any
    ) {
        self.start = start
        self.runNow = runNow
    }
}

/// The result of a policy's lookup.
package struct PolicyLookupResult {
    fileprivate let policy: ObjectIdentifier?
    fileprivate let value: Any

    init(of question: PolicyLookup, value: Any) {
        policy = question.policy
        self.value = value
    }
}

/// What a policy may know about a request or a TCP connection. Valid during the call.
package protocol PolicyInput: AnyObject {
    /// The request's head. It is valid only during the call, and has no fields for a client that speaks no HTTP.
    var head: RequestHead { get }
    /// The request's endpoint, route and access rule. Policies read this instead of parsing the host name or the path.
    var resolution: ResolvedRequest { get }
    /// The same as `resolution.site`.
    var site: Site { get }
    var isTCP: Bool { get }
    /// Whether another node has forwarded the request, after running its own policies.
    var isForwarded: Bool { get }
    /// See `Principal.isAtOpenPort`.
    var isAtOpenPort: Bool { get }
    /// The client speaks HTTP without TLS.
    var lacksTLS: Bool { get }
    /// The client IP, even behind a trusted proxy.
    var client: ClientAddress { get }
    /// Whether the policies have seen this request before: they run again after a lookup, and after the connection has
    /// moved to another loop.
    var isRepeated: Bool { get }
    /// The results of the policies' lookups. Each policy reads its own with `lookupResult`.
    var findings: [PolicyLookupResult] { get set }
    /// The connection's last verified token. Until this request's token is checked, it is the previous request's.
    var checked: CheckedToken? { get set }
    /// The caller, for logs: the account of a login or the subject of a token. Empty if unknown.
    var user: String { get set }
    /// Whether the request is a CORS preflight that a rule allows without credentials.
    var isPreflight: Bool { get set }
    /// The changes to the head for the next hop.
    var edits: RequestRewrite { get set }

    /// Prevents an HTTP request from being routed to the TCP services of its endpoint.
    func excludeTCPServices(_ reason: TunnelFilter.TCPExclusionReason)
}

extension PolicyInput {
    package var isAtOpenPort: Bool { false }

    /// The endpoint id, as its agent spells it. Empty if the request names none.
    package var endpoint: String { site.endpoint }

    /// Returns the result of this policy's lookup; nil if it has not run one yet.
    package func lookupResult<Finding>(_ kind: Finding.Type, of policy: some Policy) -> Finding? {
        // Use a plain loop: a lazy sequence would look up its generic metadata for each request.
        for finding in findings where finding.policy == ObjectIdentifier(type(of: policy)) {
            if let value = finding.value as? Finding { return value }
        }
        return nil
    }
}

extension [any Policy] {
    /// Runs the policies in order, and returns the first decision that is not `pass`.
    /// - Parameter canWait: whether the decision may be `wait`. Otherwise lookups run synchronously.
    package func decide(about request: any PolicyInput, canWait: Bool) -> PolicyDecision {
        let decision = runPolicies(about: request)
        guard case .wait(let question) = decision, !canWait else { return decision }
        request.findings.append(PolicyLookupResult(of: question, value: question.runNow()))
        return decide(about: request, canWait: canWait)
    }

    private func runPolicies(about request: any PolicyInput) -> PolicyDecision {
        // Iterate over the buffer by index, because a `for` loop over the array would copy each policy.
        withUnsafeBufferPointer { policies in
            for index in policies.indices {
                let decision = policies[index].decide(about: request)
                if case .wait(var question) = decision {
                    question.policy = ObjectIdentifier(type(of: policies[index]))
                    return .wait(question)
                }
                guard case .pass = decision else { return decision }
            }
            return .pass
        }
    }
}

extension TokenGate {
    /// Returns a lookup that verifies the token. Its result is the verdict on the token.
    package func makeVerificationLookup(for unverified: UnverifiedToken) -> PolicyLookup {
        PolicyLookup { [self] done in
            let ticket = ask(unverified, done)
            return { [self] in cancel(ticket) }
        } runNow: { [self] in
            askNow(unverified)
        }
    }
}
