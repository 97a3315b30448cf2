// SPDX-License-Identifier: MIT
// The keys that verify the signatures of tokens. Each key verifies only the algorithms of its own kind, so that a
// token's header can never make a public key be used as a secret. Values, any thread.

import PikoCore
import PikoEngine

#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

/// Why a text contains no usable keys.
package struct KeyFault: Error {
    /// What was expected, for a log line.
    package let expected: String
    var skipped: [SkippedKey] = []
}

/// A key of a key set that verifies no token.
struct SkippedKey: Sendable {
    enum Reason: String, Error {
        case otherUse = "it is not for signatures"
        case unsupported = "expected RSA of 2048 bits or more, P-256, P-384, P-521, Ed25519 or a secret, in base64url"
        case otherAlgorithm = "its alg does not fit its type or length"
    }

    let id: String
    let reason: Reason
}

/// One key and the algorithms that it verifies.
private struct SignatureKey: Sendable {
    enum Material: Sendable {
        case secret([UInt8])
        case publicKey(PublicKey)
    }

    let material: Material
    var algorithms: [TokenAlgorithm]
    /// As `TokenIdentifiers.signer`.
    var signer: String?

    init(secret: [UInt8], signer: String? = nil) {
        self.signer = signer
        material = .secret(secret)
        algorithms = [.hs256, .hs384, .hs512]
    }

    init(_ key: PublicKey) {
        material = .publicKey(key)
        // The curve decides the algorithm (RFC 7518 3.4).
        algorithms =
            switch key.kind {
            case .rsa: [.rs256, .rs384, .rs512, .ps256, .ps384, .ps512]
            case .p256: [.es256]
            case .p384: [.es384]
            case .p521: [.es512]
            case .ed25519: [.ed25519]
            }
    }

    func verifies(_ token: JOSEText, by algorithm: TokenAlgorithm) -> Bool {
        guard algorithms.contains(algorithm) else { return false }
        switch material {
        case .secret(let secret):
            return algorithm.digest.isAuthentic(token.signed, code: token.signature, secret: secret)
        case .publicKey(let key):
            return key.verifies(
                token.signature, of: token.signed, digest: algorithm.digest, padding: algorithm.isPSS ? .pss : .pkcs1)
        }
    }
}

extension TokenAlgorithm {
    fileprivate var digest: Digest {
        switch self {
        case .hs256, .rs256, .ps256, .es256: .sha256
        case .hs384, .rs384, .ps384, .es384: .sha384
        case .hs512, .rs512, .ps512, .es512, .ed25519: .sha512
        }
    }

    fileprivate var isPSS: Bool { [.ps256, .ps384, .ps512].contains(self) }
}

/// A set of keys that verify signatures.
package struct SignatureKeys: Sendable {
    enum Finding: Equatable {
        case good(signer: String?)
        case bad
        /// The key that signed the token is not in this set.
        case unknownKey
    }

    /// Keys of a key set, by the bytes of their id.
    private var byID: [[UInt8]: [SignatureKey]] = [:]
    /// Keys that are configured individually; nil for a key set. They are tried regardless of a token's key id.
    private var configured: [SignatureKey]?

    private(set) var skipped: [SkippedKey] = []

    /// The number of key ids in the key set.
    var count: Int { byID.count }

    /// Whether one of the keys signed the token.
    func check(_ token: JOSEText) -> Finding {
        guard let algorithm = TokenAlgorithm(name: token.header.alg) else { return .bad }
        guard let keys = configured ?? keys(of: token.header.kid) else {
            return token.header.kid == nil ? .bad : .unknownKey
        }
        if let key = keys.first(where: { $0.verifies(token, by: algorithm) }) { return .good(signer: key.signer) }
        // The token names no key, so the set's only key was tried. The issuer may have replaced that key since.
        return configured == nil && token.header.kid == nil ? .unknownKey : .bad
    }

    /// A token without a key id is accepted only if the set has a single key.
    private func keys(of id: String?) -> [SignatureKey]? {
        guard let id else { return byID.count == 1 ? byID.values.first : nil }
        return byID[Array(id.utf8)]
    }
}

extension SignatureKeys {
    /// The keys of a section of the configuration.
    /// - Parameter name: the section's name, for errors.
    init(_ auth: AuthConfiguration, name: String) throws(ConfigurationError) {
        var keys: [SignatureKey] = []
        for secret in auth.secrets {
            // Who signs with the same file may have kept the line break at its end. Within quotes, YAML makes it a
            // blank.
            let signer = SigningKeyFingerprints.fingerprint(of: secret)
            keys += ["", "\n", " "].map { SignatureKey(secret: SecretText.keyBytes(secret + $0), signer: signer) }
            if let former = SecretText.legacyLossyKeyBytes(secret) {
                keys.append(SignatureKey(secret: former, signer: signer))
            }
        }
        if !auth.rsaPublicKey.isEmpty {
            guard let key = PublicKey(pem: auth.rsaPublicKey), key.kind == .rsa else {
                throw ConfigurationError(
                    "\(name).rsa_public_key: expected a PEM public key or certificate of RSA, 2048 bits or more")
            }
            keys.append(SignatureKey(key))
        }
        if !auth.ecdsaPublicKey.isEmpty {
            guard let key = PublicKey(pem: auth.ecdsaPublicKey), [.p256, .p384, .p521].contains(key.kind) else {
                throw ConfigurationError(
                    "\(name).ecdsa_public_key: expected a PEM public key or certificate of P-256, P-384 or P-521")
            }
            keys.append(SignatureKey(key))
        }
        configured = keys
    }

    /// The keys of a JSON Web Key Set (RFC 7517 5) that verify signatures. Keys of other kinds and for other uses are
    /// skipped.
    package init(keySet text: Data) throws(KeyFault) {
        guard let set = try? JSONDecoder().decode(KeySetText.self, from: text) else {
            throw KeyFault(expected: "a JSON Web Key Set")
        }
        guard let entries = set.keys else {
            throw KeyFault(expected: "a key set of at most \(KeySetText.maxKeys) keys")
        }
        for entry in entries {
            let id = entry.kid ?? ""
            switch entry.signatureKey {
            case .success(let key): byID[Array(id.utf8), default: []].append(key)
            case .failure(let reason): skipped.append(SkippedKey(id: id, reason: reason))
            }
        }
        if byID.isEmpty {
            throw KeyFault(
                expected: "a key of RSA, P-256, P-384, P-521 or Ed25519, or a secret, in the key set", skipped: skipped)
        }
    }
}

/// A key set as it is written. A key with unexpected values must not cost the others, so every value is optional.
private struct KeySetText: Decodable {
    struct Entry: Decodable {
        private enum Name: String, CodingKey, CaseIterable {
            case kty, use, alg, kid, k, n, e, crv, x, y, operations = "key_ops"
        }

        private var texts: [Name: String] = [:]
        private let operations: [String]?

        init(from decoder: any Decoder) throws {
            let values = try? decoder.container(keyedBy: Name.self)
            operations = try? values?.decodeIfPresent([String].self, forKey: .operations)
            for name in Name.allCases { texts[name] = try? values?.decodeIfPresent(String.self, forKey: name) }
        }

        var kid: String? { texts[.kid] }

        /// Some issuers pad their numbers, against RFC 7515 2, and Piko 0.9 accepts that.
        private func bytes(_ name: Name) -> [UInt8] {
            var text = Array((texts[name] ?? "").utf8)
            while text.last == UInt8(ascii: "=") { text.removeLast() }
            return Base64URL.decode(text) ?? []
        }

        var signatureKey: Result<SignatureKey, SkippedKey.Reason> {
            guard texts[.use] != "enc", operations?.contains("verify") ?? true else { return .failure(.otherUse) }
            guard var key = texts[.kty] == "oct" ? secretKey : publicKey.map(SignatureKey.init) else {
                return .failure(.unsupported)
            }
            if let name = texts[.alg] { key.algorithms.removeAll { $0 != TokenAlgorithm(name: name) } }
            return key.algorithms.isEmpty ? .failure(.otherAlgorithm) : .success(key)
        }

        /// A secret must be at least as long as the digest (RFC 7518 3.2).
        private var secretKey: SignatureKey? {
            let secret = bytes(.k)
            var key = SignatureKey(secret: secret)
            key.algorithms.removeAll { $0.digest.size > secret.count }
            return key
        }

        private var publicKey: PublicKey? {
            switch (texts[.kty], texts[.crv]) {
            case ("RSA", _): PublicKey(modulus: bytes(.n), exponent: bytes(.e))
            case ("EC", "P-256"): PublicKey(curve: .p256, x: bytes(.x), y: bytes(.y))
            case ("EC", "P-384"): PublicKey(curve: .p384, x: bytes(.x), y: bytes(.y))
            case ("EC", "P-521"): PublicKey(curve: .p521, x: bytes(.x), y: bytes(.y))
            case ("OKP", "Ed25519"): PublicKey(ed25519: bytes(.x))
            default: nil
            }
        }
    }

    private enum Field: CodingKey { case keys }

    static let maxKeys = 1_024

    /// nil if there are too many. They are counted before any is decoded.
    let keys: [Entry]?

    init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: Field.self)
        let count = try fields.nestedUnkeyedContainer(forKey: .keys).count ?? 0
        keys = count > Self.maxKeys ? nil : try fields.decode([Entry].self, forKey: .keys)
    }
}
