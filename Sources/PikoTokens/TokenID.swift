// SPDX-License-Identifier: MIT
// The id that every token has: a digest of what its issuer has signed. Whoever has a token cannot give it another id
// without making it invalid. Any thread.

import PikoCore
import PikoEngine

public enum TokenID {
    private static let letters = Array("abcdefghijkmnpqrstuvwxyz23456789")

    package static func of(_ token: JOSEText) -> String { "token-" + shortName(of: token.signed, for: "piko token id") }

    package static let length = 10

    /// Ten random letters and digits.
    package static func random() -> String { String((0..<length).map { _ in letters.randomElement()! }) }

    /// Ten letters and digits that are different for different bytes.
    /// - Parameter purpose: a secret if nobody else may find the bytes for a name.
    package static func shortName(of bytes: [UInt8], for purpose: String) -> String {
        let digest = Digest.sha256.authenticate(bytes, secret: Array(purpose.utf8))
        return String(digest.prefix(length).map { letters[Int($0 & 31)] })
    }
}
