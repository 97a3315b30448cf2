// SPDX-License-Identifier: MIT
// Which endpoints are reported as public.

import Testing

@testable import PikoCore

struct ExposureTests {
    private func kind(_ service: ServiceProtocol = .tcp, _ change: (inout ServerConfiguration) -> Void) -> Bool {
        var server = ServerConfiguration()
        change(&server)
        return PublicExposureClassifier(server).isPublic("db", service: service)
    }

    private func rules(_ allow: String, networks: [String] = []) -> [AccessRule] {
        var rule = AccessRule()
        rule.endpoints = ["*"]
        rule.allow = [allow]
        rule.networks = networks
        return [rule]
    }

    @Test("exposure: a token, a client certificate or an IP allowlist makes an endpoint private")
    func protections() {
        let kinds: [Bool] = [
            kind { _ in }, kind { $0.access = rules("everyone") }, kind(.http) { _ in },
            kind { $0.proxy.auth.hmacSecretKey = "key" }, kind { $0.proxy.tls.clientCAs = "ca.pem" },
            kind { $0.access = rules("everyone", networks: ["10.0.0.0/8"]) },
        ]
        #expect(kinds == [true, true, false, false, false, false])
    }

    @Test("exposure: a server on loopback is exempt unless it has an ingress")
    func loopback() {
        let changes: [(inout ServerConfiguration) -> Void] = [
            { _ in }, { $0.domain = "example.com" }, { $0.proxy.trustedProxies = ["127.0.0.1"] },
            { $0.proxy.publicURL = PublicURL("https://*.example.com") },
        ]
        let kinds = changes.map { change in
            kind { server in
                server.proxy.bindAddr.host = "127.0.0.1"
                change(&server)
            }
        }
        #expect(kinds == [false, true, true, true])
    }

    @Test("exposure: a public port passes a rule for tokens only with secret_file")
    func ports() {
        var server = ServerConfiguration()
        server.ports = [PublicPort()]
        server.ports[0].endpointID = "db"
        #expect(PublicExposureClassifier(server).isPublic("db", service: .tcp) == true)
        #expect(PublicExposureClassifier(server).isPublic("db", service: .udp) == true)
        #expect(
            PublicExposureClassifier(server).isPublic("db", offers: []) == true, "while it is offline")
        #expect(PublicExposureClassifier(server).isPublic("other", offers: []) == false)

        server.access = rules("token")
        #expect(PublicExposureClassifier(server).isPublic("db", service: .tcp) == false)
        server.secretFile = "secret"
        #expect(PublicExposureClassifier(server).isPublic("db", service: .tcp) == true)
        server.access[0].endpoints = ["db"]
        #expect(PublicExposureClassifier(server).isPublic("db", service: .tcp) == false)
        server.access = rules("group:dba")
        #expect(PublicExposureClassifier(server).isPublic("db", service: .tcp) == false)
    }
}
