// SPDX-License-Identifier: MIT
// Recognizes the tokens that this server has signed, for any of its ports, even after their expiry. Any thread.

import PikoCore

extension NodeTokens {
    /// The header of all tokens of `TokenMaker`: HS256, which is cheap enough to verify on a loop.
    private static let header: [UInt8] = Array("eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.".utf8)
    private static let claimPrefix: [UInt8] = Array("\"piko".utf8)

    /// Whether an `Authorization` field has such a token, as a bearer token or as a password.
    package func hasSignedToken(in head: RequestHead) -> Bool {
        let tenant: String = head.fields.value(of: .xPikoTenantID).map { String(decoding: $0, as: UTF8.self) } ?? ""
        guard let first = head.fields.value(of: .authorization) else { return false }
        let all: [UnsafeRawBufferPointer] = head.fields.repeated(.authorization)
        return (all.isEmpty ? [first] : all).contains { value in
            if let password = BasicAuthToken(value, in: .authorization) {
                return hasSigned(password.token, tenant: tenant)
            }
            // Any other scheme is the service's.
            guard let bearer = try? PresentedToken(value, in: .authorization) else { return false }
            return hasSigned(Array(bearer.token), tenant: tenant)
        }
    }

    private func hasSigned(_ token: [UInt8], tenant: String) -> Bool {
        // A service may share a secret with piko. Its own tokens have none of piko's claims.
        guard token.starts(with: Self.header), let end = token.lastIndex(of: UInt8(ascii: ".")),
            end > Self.header.count, let claims = Base64URL.decode(token[Self.header.count..<end]),
            claims.firstRange(of: Self.claimPrefix) != nil
        else { return false }

        // A port without keys for this tenant has not signed the token.
        return all.contains { (try? $0.authority(tenant: tenant, token: token))?.formerGrant(of: token) != nil }
    }
}
