// SPDX-License-Identifier: MIT
// Parses a token: three parts in base64url, with a header and claims in JSON (RFC 7515 3.1, RFC 7519). Does not verify
// anything. Pure, safe on arbitrary bytes, any thread.

import PikoCore

#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

/// The parsed text of a signed token.
package struct JOSEText {
    package struct Header: Decodable {
        package let alg: String
        let kid: String?
        /// Extensions that a reader must understand. We support none (RFC 7515 4.1.11).
        let crit: Presence?
    }

    /// A value whose content does not matter.
    struct Presence: Decodable {
        init(from decoder: any Decoder) {}
    }

    /// Maximum size of a header in bytes. Anyone can send one, and decoding it takes time before the signature is
    /// checked.
    private static let headerLimit = 4096

    package struct Claims: Decodable {
        package struct Piko: Decodable {
            private enum Name: String, CodingKey, CaseIterable { case endpoints, tenant, scope }
            private enum Label: String, CodingKey {
                case key, device, generation, nonce
                // The key and the token of a tenant's device. Issued tokens have these names.
                case tenantKey = "tenant_key"
                case tenantDevice = "tenant_device"
            }

            let endpoints: [String]?
            package let key: String?
            package let device: String?
            let tenant: String?
            let scope: String?
            let generation: Int?
            let hasNonce: Bool

            package init(from decoder: any Decoder) throws {
                let claims = try Spelling.container(decoder, Name.self)
                endpoints = try claims.decodeIfPresent([String].self, forKey: .endpoints)
                // Null is an error: an issuer's missing value must not make a token for all endpoints.
                tenant = claims.contains(.tenant) ? try claims.decode(String.self, forKey: .tenant) : nil
                scope = claims.contains(.scope) ? try claims.decode(String.self, forKey: .scope) : nil
                let labels = try decoder.container(keyedBy: Label.self)
                key = try? labels.decode(String.self, forKey: labels.contains(.tenantKey) ? .tenantKey : .key)
                device = try? labels.decode(
                    String.self, forKey: labels.contains(.tenantDevice) ? .tenantDevice : .device)
                generation = try? labels.decode(Int.self, forKey: .generation)
                hasNonce = labels.contains(.nonce)
            }
        }

        /// A single string or a list (RFC 7519 4.1.3).
        package struct Audience: Decodable {
            package let values: [String]

            package init(from decoder: any Decoder) throws {
                let container = try decoder.singleValueContainer()
                if let one = try? container.decode(String.self) {
                    values = [one]
                } else {
                    values = try container.decode([String].self)
                }
            }
        }

        private enum Name: String, CodingKey, CaseIterable { case exp, nbf, aud, iss, piko }
        /// Names that permit nothing, so a token is valid whatever they contain.
        private enum Label: String, CodingKey { case sub, jti, iat }

        package let exp: Double?
        let nbf: Double?
        package let aud: Audience?
        package let iss: String?
        package let piko: Piko?
        package let sub: String?
        let jti: String?
        package let iat: Double?

        package init(from decoder: any Decoder) throws {
            let claims = try Spelling.container(decoder, Name.self)
            exp = try claims.decodeIfPresent(Double.self, forKey: .exp)
            nbf = try claims.decodeIfPresent(Double.self, forKey: .nbf)
            aud = try claims.decodeIfPresent(Audience.self, forKey: .aud)
            iss = try claims.decodeIfPresent(String.self, forKey: .iss)
            piko = try claims.decodeIfPresent(Piko.self, forKey: .piko)
            let labels = try decoder.container(keyedBy: Label.self)
            sub = try? labels.decode(String.self, forKey: .sub)
            jti = try? labels.decode(String.self, forKey: .jti)
            iat = try? labels.decode(Double.self, forKey: .iat)
        }
    }

    package let header: Header
    /// Header and payload as received, including the dot between them.
    let signed: [UInt8]
    let signature: [UInt8]
    /// Empty if it must not be decoded. The token then has no claims, and is invalid.
    private let payload: [UInt8]

    /// Returns nil if the token does not have three parts in base64url, or if its header is invalid or requires
    /// extensions.
    package init?(_ token: [UInt8]) {
        let parts = token.split(separator: UInt8(ascii: "."), omittingEmptySubsequences: false)
        guard parts.count == 3, parts[0].count <= Self.headerLimit, let head = Base64URL.decode(parts[0]),
            let payload = Base64URL.decode(parts[1]),
            let signature = Base64URL.decode(parts[2]), !signature.isEmpty, Self.isCheapToDecode(head)
        else { return nil }
        guard let header = try? JSONDecoder().decode(Header.self, from: Data(head)), header.crit == nil else {
            return nil
        }
        self.header = header
        self.payload = Self.isCheapToDecode(payload) ? payload : []
        self.signature = signature
        signed = Array(token[..<parts[1].endIndex])
    }

    /// `JSONDecoder` hashes all names as strings, and would also read UTF-16, in which this check finds no marks. A
    /// token is UTF-8 (RFC 7519 7.2).
    private static func isCheapToDecode(_ json: [UInt8]) -> Bool {
        if json.allSatisfy({ $0 > 0 && $0 < 0x80 && $0 != UInt8(ascii: "\\") }) { return true }

        var rest = String(decoding: json, as: UTF8.self).unicodeScalars[...]
        let unescaped = AnyIterator<Unicode.Scalar> {
            let scalar = rest.popFirst()
            guard scalar == "\\", rest.first == "u" else { return scalar }
            let value = UInt32(String(rest.dropFirst().prefix(4)), radix: 16)
            rest = rest.dropFirst(5)
            // A surrogate may be half of a mark.
            return value.flatMap { Unicode.Scalar($0) } ?? "\u{301}"
        }
        return !json.contains(0) && !UntrustedText.hasLongRunOfMarks(unescaped)
    }

    /// The claim `piko.tenant` of a token that is not verified yet. It only selects the keys.
    package static func claimedTenant(of token: [UInt8]) -> String? { JOSEText(token)?.claims?.piko?.tenant }

    /// Other claims than those of `claims`; nil if they do not have this form.
    package func claims<Others: Decodable>(as type: Others.Type) -> Others? {
        try? JSONDecoder().decode(type, from: Data(payload))
    }

    /// nil if there are no claims, or if a claim has the wrong type.
    package var claims: Claims? {
        guard let claims = try? JSONDecoder().decode(Claims.self, from: Data(payload)) else { return nil }
        return [claims.exp, claims.nbf].allSatisfy { $0?.isFinite ?? true } ? claims : nil
    }
}

/// Checks the spelling of claim names. Piko 0.9 ignores their case, but names are case-sensitive (RFC 7519 4). A token
/// with the claim `Piko` would restrict its bearer in Piko 0.9 and permit everything here, so such tokens are rejected.
private enum Spelling {
    /// Returns the decoder's values for these names. Throws if another name differs from one of them only in case.
    static func container<Name: CodingKey & CaseIterable>(_ decoder: any Decoder, _: Name.Type) throws
        -> KeyedDecodingContainer<Name>
    {
        let known = Set(Name.allCases.map(\.stringValue))
        let misspelt = try decoder.container(keyedBy: ClaimName.self).allKeys.first {
            !known.contains($0.stringValue) && known.contains(folded($0.stringValue))
        }
        if let misspelt {
            throw DecodingError.dataCorrupted(
                .init(codingPath: decoder.codingPath, debugDescription: "another case: \(misspelt.stringValue)"))
        }
        return try decoder.container(keyedBy: Name.self)
    }

    /// Converts to upper case first, because the long s and the Kelvin sign then become s and k, as in Piko 0.9.
    private static func folded(_ name: String) -> String { name.uppercased().lowercased() }
}
