// SPDX-License-Identifier: MIT
// How piko signs what it asks a CA, and how it calls the operator's program for DNS records.

import Dispatch
import PikoEngine
import Synchronization
import TestSupport
import Testing

@testable import PikoACME
@testable import PikoControl
@testable import PikoCore
@testable import PikoTokens

#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

#if canImport(Darwin)
    import Darwin
#else
    import Glibc
#endif

@Suite(.blocking) struct AcmeAccountTests {
    private struct Signed: Decodable {
        let protected: String
        let payload: String
        let signature: String
    }

    @Test("a request is signed with the key of the account, which survives the table")
    func signature() throws {
        let key = CertificateKey.random()
        var account = try #require(AcmeAccount(key))
        account.url = "https://ca/account/7"
        let again = try #require(AcmeAccount(account.text))
        #expect(again.url == account.url && again.key == key)
        #expect(AcmeAccount.thumbprint(in: account.text) == account.thumbprint)
        var request = AcmeRequest(url: "https://ca/order", payload: "{}")
        request.signer = .account(account.url)
        request.nonce = "n\"1"
        let signed = try JSONDecoder().decode(Signed.self, from: Data(again.makeSignedJWS(for: request).utf8))
        let point = try #require(key.point)
        let publicKey = try #require(PublicKey(curve: .p256, x: point.x, y: point.y))
        let signature = try #require(Base64URL.decode(signed.signature.utf8))
        let text = Array("\(signed.protected).\(signed.payload)".utf8)
        #expect(publicKey.verifies(signature, of: text, digest: .sha256))
        let head = String(decoding: try #require(Base64URL.decode(signed.protected.utf8)), as: UTF8.self)
        let expected = """
            {"alg":"ES256","kid":"https://ca/account/7","nonce":"n\\"1","url":"https://ca/order"}
            """
        #expect(head == expected)
        #expect(AcmeAccount("x y\nno key") == nil && CertificateKey(pem: "").point == nil)
    }

    @Test("the program for DNS records gets the words that lego gives it, and its last line is the reason of a failure")
    func program() throws {
        let folder = FileManager.default.temporaryDirectory.appending(path: "piko-dns-\(UInt64.random(in: 0 ... .max))")
        try FileManager.default.createDirectory(at: folder, withIntermediateDirectories: true)
        defer { try? FileManager.default.removeItem(at: folder) }
        let path = folder.appending(path: "hook").path()
        let script = "#!/bin/sh\necho \"$@\" >>\(folder.path())/words\n[ $1 = present ] || { echo no zone; exit 3; }\n"
        // Another process writes it: a child of a parallel test could inherit the open file, and it would be busy.
        let writer = try ChildProcess.run(["sh", "-c", "cat >'\(path)' <<'END'\n\(script)END\nchmod 755 '\(path)'"])
        #expect(writer.collect(waiting: true) == 0)
        let record = DNSHook.Record(name: "_acme-challenge.a.b.", value: "v")
        let answers = Mutex<[String]>([])
        let done = DispatchSemaphore(value: 0)
        for isPresent in [true, false] {
            DNSHook(path: path).setRecord(isPresent: isPresent, record: record) { failure in
                answers.withLock { $0.append(failure ?? "") }
                done.signal()
            }
            #expect(done.wait(timeout: .now() + 60) == .success)
        }
        #expect(answers.withLock { $0 } == ["", "acme.dns_hook: cleanup: status 3: no zone"])
        let words = try String(decoding: Data(contentsOf: folder.appending(path: "words")), as: UTF8.self)
        #expect(words == "present _acme-challenge.a.b. v\ncleanup _acme-challenge.a.b. v\n")
    }
}
