// SPDX-License-Identifier: MIT
// Checks the tokens of one port on one loop, and holds the requests that wait for a verdict. Loop-confined. It passes
// tokens that are not cached to the port's authorities. A valid token only says who is asking; Permissions decides.

import PikoCore
import PikoEngine
import PikoRuntime

/// An accepted token, as remembered by the connection that sent it.
package final class CheckedToken: Sendable {
    package let field: TokenField
    /// The complete value of the header field. For the cookie of a login, what `x-piko-authorization` says to other
    /// nodes.
    package let value: [UInt8]
    /// Where it counts, if this is a login.
    package let site: Site?
    /// nil if this port requires no tokens; the token is then meant for another recipient.
    package let grant: TokenGrant?
    /// The version of the port's tokens when this token was accepted.
    package let version: UInt64

    package init(_ field: TokenField, _ value: [UInt8], at site: Site? = nil, grant: TokenGrant?, version: UInt64) {
        self.field = field
        self.value = value
        self.site = site
        self.grant = grant
        self.version = version
    }

    /// - Parameter scheme: how many bytes the pass has before the value.
    package func isFor(_ field: TokenField, _ value: UnsafeRawBufferPointer, behind scheme: Int = 0) -> Bool {
        self.field == field && self.value.count == scheme + value.count
            && self.value.withUnsafeBytes { UnsafeRawBufferPointer(rebasing: $0[scheme...]).hasSameBytes(as: value) }
    }
}

/// A token that is not in the cache.
package struct UnverifiedToken {
    let field: TokenField
    let value: [UInt8]
    let token: [UInt8]
    /// Empty for no tenant.
    let tenant: String
    let authority: TokenAuthority
    /// The version of the port's tokens when `authority` was chosen. The verdict is only valid for this version.
    let version: UInt64
}

/// The answer to a request's token.
package enum TokenAnswer {
    case granted(CheckedToken)
    /// Refused before any verification.
    case refused(TokenFault)
    case failedVerification(TokenFault)
    case unverified(UnverifiedToken)
}

/// Checks a port's tokens on one loop.
package final class TokenGate {
    package typealias Verdict = Result<CheckedToken, TokenFault>

    private struct Wait {
        let unverified: UnverifiedToken
        let answer: (Verdict) -> Void
        /// The authority's number of the job; nil if it was answered already.
        var number: UInt64?
    }

    /// A weak reference to the gate for messages from other threads, so that the messages do not keep it alive.
    private final class Mailbox {
        weak var gate: TokenGate?
    }

    package let tokens: PortTokens
    private let mail: LoopBound<Mailbox>
    /// The last token that was found in the cache. A stream carries one request, so it has no previous one.
    private var recent: CheckedToken?
    /// Tokens that have expired, which their owners may send again and again.
    private var former = TokenCache(bytes: 512 << 10)
    private var version: UInt64 = 0
    private var waits: [UInt64: Wait] = [:]
    private var isRotating = false
    /// The cached tokens that `Callers` has got in this second.
    private var recorded: (second: UInt64, grants: Set<ObjectIdentifier>) = (0, [])
    private var lastTicket: UInt64 = 0

    /// Call it on the loop.
    package init(_ tokens: PortTokens, on loop: EventLoop) {
        self.tokens = tokens
        mail = LoopBound(on: loop)
        let mailbox = Mailbox()
        mailbox.gate = self
        mail.value = mailbox
    }

    /// Checks whether a request's token is accepted.
    /// - Parameter known: the pass of the previous request on the same connection, which usually sends the same token.
    package func admit(_ head: RequestHead, known: CheckedToken? = nil) -> TokenAnswer {
        do throws(TokenFault) {
            return admit(try head.presentedToken(), known: known)
        } catch {
            return .refused(error)
        }
    }

    /// Checks whether a token is accepted. Parameters as above.
    package func admit(_ presented: PresentedToken, known: CheckedToken? = nil) -> TokenAnswer {
        let version = tokens.version
        if version != self.version { forget(version) }
        do throws(TokenFault) {
            let now = WallTime.now
            // A pass does not record the tenant, so it is only valid for requests without one.
            if presented.tenant.isEmpty, let known = known ?? recent, known.version == version,
                known.isFor(presented.field, presented.value),
                let grant = known.grant, now < grant.end
            {
                if isRotating || now >= grant.warningStart { recordUse(of: grant, now: now) }
                return .granted(known)
            }
            let cached = tokens.cachedGrant(of: presented.token, tenant: presented.tenant, version: version, now: now)
            if let grant = cached {
                if isRotating || now >= grant.warningStart { recordUse(of: grant, now: now) }
                let checked = CheckedToken(presented.field, Array(presented.value), grant: grant, version: version)
                if presented.tenant.isEmpty { recent = checked }
                return .granted(checked)
            }
            let (tenant, token) = (String(decoding: presented.tenant, as: UTF8.self), Array(presented.token))
            let text = JOSEText(token)
            let unverified = UnverifiedToken(
                field: presented.field, value: Array(presented.value), token: token, tenant: tenant,
                authority: try tokens.authority(tenant: tenant, text: text), version: version)
            switch unverified.authority.verifyIfCheap(token, text: text, now: now).map({ settle(unverified, $0) }) {
            case .success(let checked): return .granted(checked)
            case .failure(let fault): return .failedVerification(fault)
            case nil: return .unverified(unverified)
            }
        } catch {
            return .refused(error)
        }
    }

    /// Verifies a token. `answer` runs once, in a later loop turn, unless `cancel` is called before.
    package func ask(_ unverified: UnverifiedToken, _ answer: @escaping (Verdict) -> Void) -> UInt64 {
        lastTicket += 1
        pose(Wait(unverified: unverified, answer: answer), lastTicket)
        return lastTicket
    }

    private func pose(_ wait: Wait, _ ticket: UInt64) {
        waits[ticket] = wait
        waits[ticket]?.number = wait.unverified.authority.ask(wait.unverified.token) { [mail] verdict in
            mail.post { $0.gate?.take(verdict, ticket) }
        }
    }

    /// Verifies a token within this call, for callers that cannot wait.
    package func askNow(_ unverified: UnverifiedToken) -> Verdict {
        settle(unverified, unverified.authority.askNow(unverified.token))
    }

    /// What a request's token permits while it is valid. Call it only after the token was refused for its times: this
    /// verifies the signature again, on the loop.
    package func formerGrant(_ head: RequestHead) -> TokenGrant? {
        guard let (token, tenant) = head.sentToken else { return nil }
        if let grant = former.find(token, tenant: tenant) { return grant }
        guard let authority = try? tokens.authority(tenant: String(decoding: tenant, as: UTF8.self), token: token),
            let grant = authority.formerGrant(of: token)
        else { return nil }
        former.keep(token, tenant: tenant, grant)
        return grant
    }

    /// Whose token a request has that was refused for this reason; nil if the signature is not known to be valid.
    package func owner(of head: RequestHead, refusedFor fault: TokenFault?) -> TokenIdentifiers? {
        switch fault {
        case .expired: return formerGrant(head)?.bearer
        case .revoked, .removedTenant, .notPermitted, .missingClaim:
            guard let (token, tenant) = head.sentToken else { return nil }
            return token.withUnsafeBytes { token in
                tenant.withUnsafeBytes {
                    tokens.cachedGrant(of: token, tenant: $0, version: version, now: .distantPast)
                }
            }?.bearer
        default: return nil
        }
    }

    /// Whether a request's token names the issuer of a workload. It may be forged.
    package func namesWorkloadIssuer(_ head: RequestHead) -> Bool {
        let matcher = tokens.workloads.matcher
        return head.sentToken.flatMap { matcher.claims(of: $0.token) }.map(matcher.listsIssuer) ?? false
    }

    /// Advice for a request whose token was refused; nil unless the token may be a workload's.
    package func workloadHint(for head: RequestHead, refusedFor fault: TokenFault?) -> String? {
        guard let fault, let token = head.sentToken?.token else { return nil }
        let matcher = tokens.workloads.matcher
        return matcher.claims(of: token).flatMap { matcher.hint(for: $0, refusedFor: fault) }
    }

    /// Cancels a verification; its `answer` does not run.
    package func cancel(_ ticket: UInt64) {
        guard let wait = waits.removeValue(forKey: ticket), let number = wait.number else { return }
        wait.unverified.authority.withdraw(number)
    }

    private func take(_ verdict: Result<TokenGrant, TokenFault>, _ ticket: UInt64) {
        guard let wait = waits.removeValue(forKey: ticket) else { return }
        if wait.unverified.version == tokens.version { return wait.answer(settle(wait.unverified, verdict)) }
        askAgain(wait, ticket)
    }

    /// Asks again, because the verdict is based on keys or rules that are no longer in effect.
    private func askAgain(_ wait: Wait, _ ticket: UInt64) {
        let old = wait.unverified
        let version = tokens.version
        guard tokens.areAsked else {
            return wait.answer(.success(CheckedToken(old.field, old.value, grant: nil, version: version)))
        }
        do throws(TokenFault) {
            let unverified = UnverifiedToken(
                field: old.field, value: old.value, token: old.token, tenant: old.tenant,
                authority: try tokens.authority(tenant: old.tenant, token: old.token), version: version)
            pose(Wait(unverified: unverified, answer: wait.answer), ticket)
        } catch {
            wait.answer(.failure(error))
        }
    }

    private func settle(_ unverified: UnverifiedToken, _ verdict: Result<TokenGrant, TokenFault>) -> Verdict {
        verdict.map { grant in
            if unverified.version == tokens.version { keep(unverified, grant) }
            return CheckedToken(unverified.field, unverified.value, grant: grant, version: unverified.version)
        }
    }

    private func keep(_ unverified: UnverifiedToken, _ grant: TokenGrant) {
        if unverified.version != version { forget(unverified.version) }
        tokens.visitors.record(grant.bearer)
        tokens.recordUse(of: grant, now: WallTime.now)
        tokens.cache(grant, of: unverified.token, tenant: Array(unverified.tenant.utf8), version: unverified.version)
    }

    private func recordUse(of grant: TokenGrant, now: WallTime) {
        if recorded.second != now.wholeUnixSeconds { recorded = (now.wholeUnixSeconds, []) }
        if recorded.grants.insert(ObjectIdentifier(grant)).inserted { tokens.recordUse(of: grant, now: now) }
    }

    private func forget(_ version: UInt64) {
        isRotating = tokens.isRotating
        self.version = version
        recent = nil
        former.clear()
    }
}

extension RequestHead {
    /// Copies of the token that a port for tokens reads, and of its tenant.
    fileprivate var sentToken: (token: [UInt8], tenant: [UInt8])? {
        if let password = tokenAsPassword { return (password.token, []) }
        return (try? presentedToken()).map { (Array($0.token), Array($0.tenant)) }
    }
}

extension TokenCache {
    /// Finds a token also if it has expired.
    fileprivate mutating func find(_ token: [UInt8], tenant: [UInt8]) -> TokenGrant? {
        token.withUnsafeBytes { token in tenant.withUnsafeBytes { find(token, tenant: $0, now: .distantPast) } }
    }
}
