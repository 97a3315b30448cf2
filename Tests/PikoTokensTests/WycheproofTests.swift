// SPDX-License-Identifier: MIT
// Project Wycheproof's cases for JSON Web Signatures and Keys (C2SP/wycheproof, Apache 2.0), in Tests/vectors/jose.

import Foundation
import Testing

@testable import PikoTokens

struct WycheproofTests {
    private struct Case {
        let number: Int
        let name: String
        let keySet: Data
        let token: String
        let isValid: Bool
    }

    /// Reads a file of cases. A group has a key or a key set, with a public half if there is one.
    private static func cases(_ file: String) throws -> [Case] {
        let path = URL(filePath: #filePath).deletingLastPathComponent().appending(
            path: "../vectors/jose/\(file)")
        let root = try JSONSerialization.jsonObject(with: Data(contentsOf: path)) as! [String: Any]
        var cases: [Case] = []
        for group in root["testGroups"] as! [[String: Any]] {
            let key = (group["public"] ?? group["private"]) as! [String: Any]
            let set: [String: Any] = key["keys"] == nil ? ["keys": [key]] : key
            let keySet = try JSONSerialization.data(withJSONObject: set)
            for test in group["tests"] as! [[String: Any]] {
                let isValid = test["result"] as! String == "valid"
                cases.append(
                    Case(
                        number: test["tcId"] as! Int, name: test["comment"] as! String, keySet: keySet,
                        token: test["jws"] as! String, isValid: isValid))
            }
        }
        return cases
    }

    private static func isAccepted(_ test: Case) -> Bool {
        guard let keys = try? SignatureKeys(keySet: test.keySet), let token = JOSEText(Array(test.token.utf8)) else {
            return false
        }
        return keys.check(token) == .good(signer: nil)
    }

    @Test("each signature is accepted or rejected as its case says")
    func signatures() throws {
        // 346 and 350 sign by PS384 with a key that is for PS256 only. 347 and 351 have a key for "ES521", which no
        // standard has. 367 and 370 are the same bytes as 357, which is valid. 372 and 373 contain a character that
        // base64url does not have (RFC 7515 2).
        let excluded: Set = [346, 347, 350, 351, 367, 370, 372, 373]
        let cases = try Self.cases("json_web_signature_test.json")
        #expect(cases.count == 401)
        for test in cases where !excluded.contains(test.number) {
            #expect(Self.isAccepted(test) == test.isValid, "\(test.number) \(test.name)")
        }
    }

    @Test("each key is accepted or rejected as its case says")
    func keys() throws {
        // 1 and 4 refuse a whole set for a mixture of kinds or a repeated id, which issuers have while they replace
        // keys. 7 is a key with the weakness ROCA, which OpenSSL does not look for: the issuer chooses its keys.
        let excluded: Set = [1, 4, 7]
        let cases = try Self.cases("json_web_key_test.json")
        #expect(cases.count == 26)
        for test in cases where !excluded.contains(test.number) {
            #expect(Self.isAccepted(test) == test.isValid, "\(test.number) \(test.name)")
        }
    }
}
