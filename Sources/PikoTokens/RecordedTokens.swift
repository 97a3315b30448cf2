// SPDX-License-Identifier: MIT
// Lets a record of a token replace the check of its signature, for devices and for tenants' agents. Any thread.

import PikoCore
import PikoEngine

/// A secret's statement that a tenant's token is genuine.
package struct TokenVoucher: Sendable {
    /// The fingerprint of the secret.
    let keyID: String
    /// The generation of the tenant that the statement applies to.
    let generation: Int

    package init(keyID: String, generation: Int) {
        self.keyID = keyID
        self.generation = generation
    }
}

/// Looks up the vouchers of tenants' tokens.
package protocol TokenVoucherSource: Sendable {
    /// False while the node may lack records that its peers have.
    var isComplete: Bool { get }
    /// Whether a voucher may exist. It spares the node decoding the claims of other invalid tokens.
    func hasRecord(ofToken id: String) -> Bool
    /// Returns a voucher that one of these secrets has made for exactly this token.
    func voucher(for bearer: TokenIdentifiers, secrets: [String]) -> TokenVoucher?
}

extension TokenClaims {
    /// Reads a token's claims and computes its identifiers. They are untrusted until a key has verified the signature,
    /// or a record has the digest of the whole token. `TokenRules.grant` applies in both cases.
    package init?(token: [UInt8], text: JOSEText) {
        guard let claims = text.claims else { return nil }
        self.init(claims)
        self.token = token
        bearer.tokenID = TokenID.compute(text)

        // A device's token and an enrolment key can be exchanged for other tokens, so no secret vouches for them.
        guard claims.piko?.hasNonce == true, bearer.tenant != nil, bearer.key == nil, device == nil else { return }
        bearer.digest = Hex.encode(Digest.sha256.hash(token))
    }
}
