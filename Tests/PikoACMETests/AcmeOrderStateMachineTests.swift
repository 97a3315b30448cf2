// SPDX-License-Identifier: MIT
// What an order asks the CA, answer by answer. Values only; a real CA is in Integration/tls/test_acme.py.

import TestSupport
import Testing

@testable import PikoACME
@testable import PikoCore

@Suite(.blocking) struct AcmeOrderTests {
    /// An order in progress, with the requests it has made.
    private final class Talk {
        var order: AcmeOrderStateMachine
        var step: AcmeOrderAction
        /// The last parts of the URLs that were asked.
        var asked: [String] = []
        private var nonces = 0

        init(_ proof: AcmeOrderStateMachine.ChallengeType = .http, account: String = "", replaced: String? = nil) {
            var order = AcmeOrderStateMachine(
                directory: "https://ca/dir", names: ["a.example.com"], proof: proof, request: "CSR", replaced: replaced,
                account: account, propagationDelay: .seconds(15))
            step = order.startOrResume()
            self.order = order
        }

        /// Answers the request that the order makes now, which must be for `path`.
        func answer(
            _ path: String, status: UInt16 = 200, location: String = "", retryAfter: String = "", text: String = "",
            _ fill: (inout AcmeResponseBody) -> Void = { _ in }
        ) {
            while case .wait = step { step = order.startOrResume() }
            guard case .send(let request) = step else {
                Issue.record("expected a request for \(path), got \(step)")
                return
            }
            #expect(request.url == "https://ca/\(path)")
            #expect(request.payload == nil || request.nonce == "\(nonces)", "each nonce is good for one request")
            asked.append(path)
            var answer = AcmeResponse(status: status)
            nonces += 1
            if path != "dir" { answer.nonce = String(nonces) }
            answer.location = location
            answer.retryAfter = retryAfter
            answer.text = text
            fill(&answer.object)
            step = order.receive(answer, now: 1_000_000)
        }

        func problem(_ path: String, _ status: UInt16, _ type: String, retryAfter: String = "") {
            answer(path, status: status, retryAfter: retryAfter) {
                $0.type = "urn:ietf:params:acme:error:\(type)"
                $0.detail = "because"
            }
        }

        func readDirectory() {
            answer("dir") {
                $0.newNonce = "https://ca/nonce"
                $0.newAccount = "https://ca/account"
                $0.newOrder = "https://ca/order"
            }
        }

        func makeOrder(_ authorizations: Int = 1) {
            answer("order", status: 201, location: "https://ca/order/1") {
                $0.status = "pending"
                $0.authorizations = Array(repeating: "https://ca/authz/1", count: authorizations)
                $0.finalize = "https://ca/finalize/1"
            }
        }

        func authorize(_ status: String, _ kinds: [String] = ["new-kind-01", "dns-01", "http-01"]) {
            answer("authz/1") {
                $0.status = status
                $0.identifier = AcmeResponseBody.Identifier(value: "a.example.com")
                $0.challenges = kinds.map {
                    AcmeResponseBody.Challenge(
                        type: $0, url: "https://ca/proof/\($0)", token: $0 == "new-kind-01" ? nil : "token",
                        error: status == "invalid"
                            ? AcmeResponseBody.ProblemDocument(type: "dns", detail: "no address") : nil)
                }
            }
        }

        func finish() {
            answer("order/1") {
                $0.status = "ready"
                $0.finalize = "https://ca/finalize/1"
            }
            answer("finalize/1") { $0.status = "processing" }
            answer("order/1") {
                $0.status = "valid"
                $0.certificate = "https://ca/certificate/1"
            }
            answer("certificate/1", text: "PEM")
            #expect(step == .done("PEM"))
        }
    }

    @Test("an order makes an account, proves the name by HTTP and gets the certificate; unknown proofs are skipped")
    func http() {
        let talk = Talk()
        talk.readDirectory()
        talk.answer("nonce", status: 204)
        talk.answer("account", status: 201, location: "https://ca/account/7")
        talk.makeOrder()
        talk.authorize("pending")
        talk.answer("proof/http-01")
        talk.authorize("pending")
        talk.authorize("valid")
        talk.finish()
        #expect(talk.order.account == "https://ca/account/7")
    }

    @Test("a DNS record is made before the authority looks for it, and gets time to spread")
    func dns() {
        let talk = Talk(.dns, account: "https://ca/account/7")
        talk.readDirectory()
        talk.answer("nonce", status: 204)
        talk.makeOrder()
        talk.authorize("pending")
        #expect(talk.step == .publish(name: "a.example.com", token: "token"))
        talk.step = talk.order.startOrResume()
        #expect(talk.step == .wait(.seconds(15)))
        talk.answer("proof/dns-01")
        talk.authorize("valid")
        talk.finish()
    }

    @Test("the second record of the same name waits until DNS servers have forgotten the first one")
    func wildcard() {
        let talk = Talk(.dns, account: "https://ca/account/7")
        talk.readDirectory()
        talk.answer("nonce", status: 204)
        talk.makeOrder(2)
        for seconds: UInt64 in [15, 75] {
            talk.authorize("pending")
            talk.step = talk.order.startOrResume()
            #expect(talk.step == .wait(.seconds(seconds)))
            talk.answer("proof/dns-01")
            talk.authorize("valid")
        }
        talk.finish()
    }

    @Test("a bad nonce, a lost account, a busy authority and a replaced certificate cost a repetition, not the order")
    func repetitions() {
        let talk = Talk(account: "https://ca/account/old", replaced: "a.b")
        talk.readDirectory()
        talk.answer("nonce", status: 204)
        talk.problem("order", 400, "badNonce")
        talk.problem("order", 400, "accountDoesNotExist")
        talk.answer("account", status: 200, location: "https://ca/account/new")
        talk.answer("order", status: 503, retryAfter: "7")
        #expect(talk.step == .wait(.seconds(7)))
        talk.answer("order", status: 0, text: "ca: timed out")
        talk.problem("order", 409, "alreadyReplaced")
        guard case .send(let last) = talk.step else {
            Issue.record("expected a request, got \(talk.step)")
            return
        }
        #expect(last.payload == "{\"identifiers\":[{\"type\":\"dns\",\"value\":\"a.example.com\"}]}")
        talk.makeOrder()
        talk.authorize("valid")
        talk.finish()
    }

    @Test("a limit of the authority ends the order, and the order says how long to wait")
    func limit() {
        let talk = Talk(account: "https://ca/account/7", replaced: "a.b")
        talk.readDirectory()
        talk.answer("nonce", status: 204)
        talk.problem("order", 429, "rateLimited", retryAfter: "86400")
        #expect(talk.step == .failed(AcmeFailure("because", wait: .days(1))))
    }

    @Test("a name that cannot be proven ends the order with the authority's reason")
    func refused() {
        let talk = Talk(account: "https://ca/account/7")
        talk.readDirectory()
        talk.answer("nonce", status: 204)
        talk.makeOrder()
        talk.authorize("pending")
        talk.answer("proof/http-01")
        talk.authorize("invalid")
        #expect(talk.step == .failed(AcmeFailure("a.example.com: no address")))
        let other = Talk(account: "https://ca/account/7")
        other.readDirectory()
        other.answer("nonce", status: 204)
        other.makeOrder()
        other.authorize("pending", ["new-kind-01"])
        #expect(other.step == .failed(AcmeFailure("the CA does not offer http-01")))
    }

    @Test("an authority that never finishes does not keep the order forever")
    func endless() {
        let talk = Talk(account: "https://ca/account/7")
        talk.readDirectory()
        talk.answer("nonce", status: 204)
        talk.makeOrder()
        talk.authorize("pending")
        talk.answer("proof/http-01")
        for _ in 0..<1000 {
            if case .failed = talk.step { break }
            talk.authorize("pending")
        }
        #expect(talk.step == .failed(AcmeFailure("the CA did not finish the order")))
        #expect(talk.asked.count < 200)
    }
}
