// SPDX-License-Identifier: MIT
// Removes piko's tokens and program logins from `Authorization`, so that no service gets them, even where `access`
// requires no token. Any other value of that field is for the service.

import PikoConfig
import PikoCore
import PikoProxy
import PikoRuntime
import PikoTokens

/// Created again after each reload. Loop-confined.
final class TokenRemovalPolicy: Policy {
    private let gate: TokenGate
    private let authenticator: (any SSOAuthenticator)?
    private let tokens: NodeTokens
    /// Without `access`, a client's second token is for the service, unless this server has signed it.
    private let hasRules: Bool
    private var serviceFields = NonPikoCredentialCache()

    init?(
        _ configuration: ServerConfiguration, gate: TokenGate, tokens: NodeTokens,
        authenticator: (any SSOAuthenticator)?
    ) {
        hasRules = !configuration.access.isEmpty
        let hasKeys: Bool = configuration.authSections.contains { $0.auth.isEnabled }
        guard hasRules || hasKeys || configuration.lacksAgentSecret else { return nil }

        self.gate = gate
        self.tokens = tokens
        self.authenticator = authenticator
    }

    func decide(about request: any PolicyInput) -> PolicyDecision {
        // There is nothing to remove for a TCP service, which never receives the request head.
        guard let value = request.head.fields.value(of: .authorization), !request.isTCP, !request.endpoint.isEmpty,
            !request.edits.removesAuthorization
        else { return .pass }
        guard hasRules else { return removeOwnToken(from: request) }

        // With several `Authorization` fields, remove all if any may hold a Piko credential: the service could read it.
        if request.head.fields.repeated(.authorization).contains(where: Self.looksLikePikoCredential) {
            request.edits.removesAuthorization = true
            return .pass
        }

        // A value that does not parse as a bearer token is no login.
        if let token = try? PresentedToken(value, in: .authorization).token,
            authenticator?.identity(ofProgram: token) != nil
        {
            request.edits.removesAuthorization = true
            return .pass
        }

        guard gate.tokens.areAsked else { return removeOwnToken(from: request) }
        if let verdict = request.lookupResult(TokenGate.Verdict.self, of: self) {
            return apply(verdict, field: value, to: request)
        }
        if serviceFields.contains(value, version: gate.tokens.version) { return removeOwnToken(from: request) }
        switch checkToken(in: value) {
        case .granted(let checked): return apply(.success(checked), field: value, to: request)
        case .refused(.unlistedIssuer): return apply(.failure(.unlistedIssuer), field: value, to: request)
        case .failedVerification(let fault): return apply(.failure(fault), field: value, to: request)
        case .refused: return removeOwnToken(from: request)
        case .unverified(let token): return .wait(gate.makeVerificationLookup(for: token))
        }
    }

    /// An agent whose URL names a public endpoint sends such a token, and so does a client whose token has expired.
    private func removeOwnToken(from request: any PolicyInput) -> PolicyDecision {
        if tokens.hasSignedToken(in: request.head) { request.edits.removesAuthorization = true }
        return .pass
    }

    /// Whether a field looks like a token or a login.
    private static func looksLikePikoCredential(_ value: UnsafeRawBufferPointer) -> Bool {
        if BasicAuthToken(value, in: .authorization) != nil { return true }
        // A value that does not parse as a bearer token is for the service.
        guard let token = try? PresentedToken(value, in: .authorization).token else { return false }
        return looksLikeJWT(token) || LoginToken.isLogin(token)
    }

    /// Whether the token has the three parts of a JSON Web Token. Other tokens need no verification.
    private static func looksLikeJWT(_ token: UnsafeRawBufferPointer) -> Bool {
        token.count(where: { $0 == UInt8(ascii: ".") }) == 2
    }

    private func checkToken(in value: UnsafeRawBufferPointer) -> TokenAnswer {
        if let password = BasicAuthToken(value, in: .authorization) { return gate.checkPasswordToken(password) }
        do throws(TokenFault) {
            let presented = try PresentedToken(value, in: .authorization)
            guard Self.looksLikeJWT(presented.token) else { return .refused(.invalid) }
            return gate.admit(presented)
        } catch {
            return .refused(error)
        }
    }

    private func apply(
        _ verdict: TokenGate.Verdict, field value: UnsafeRawBufferPointer, to request: any PolicyInput
    ) -> PolicyDecision {
        switch verdict {
        case .success(let checked): request.edits.removesAuthorization = checked.grant != nil
        // The token could not be verified at the moment, so it may be piko's and must not pass.
        case .failure(let fault) where fault.status == 503: return .refuse(ProxyError(fault))
        case .failure:
            serviceFields.record(value)
            return removeOwnToken(from: request)
        }
        return .pass
    }
}

/// Remembers for a minute which `Authorization` values are not piko's, because clients repeat them in each request.
struct NonPikoCredentialCache {
    private static let maxCount = 4096
    private static let lifetime = TimeAmount.seconds(60)

    /// `Hasher` has a random seed in each process, so an attacker cannot construct a collision.
    private var hashes: Set<Int> = []
    private var end = WallTime.epoch
    private var version: UInt64 = 0

    /// - Parameter version: the version of the port's keys and rules. A change clears the cache.
    mutating func contains(_ value: UnsafeRawBufferPointer, version: UInt64) -> Bool {
        let now = WallTime.now
        if version != self.version || now >= end || now < end - Self.lifetime {
            hashes = []
            end = now + Self.lifetime
            self.version = version
        }
        return !hashes.isEmpty && hashes.contains(Self.hash(value))
    }

    mutating func record(_ value: UnsafeRawBufferPointer) {
        if hashes.count >= Self.maxCount { hashes = [] }
        hashes.insert(Self.hash(value))
    }

    private static func hash(_ value: UnsafeRawBufferPointer) -> Int {
        var hasher = Hasher()
        hasher.combine(bytes: value)
        return hasher.finalize()
    }
}
