// SPDX-License-Identifier: MIT
// Which endpoint patterns the check refuses, and their nearest harmless neighbors.

import PikoCore
import Testing

@testable import PikoConfig

@Suite struct PatternCheckTests {
    private func rule(_ endpoints: [String], _ allow: String..., networks: [String] = []) -> AccessRule {
        var rule = AccessRule()
        (rule.endpoints, rule.allow, rule.networks) = (endpoints, allow, networks)
        return rule
    }

    private func error(_ rules: AccessRule..., change: (inout ServerConfiguration) -> Void = { _ in }) -> String? {
        var server = ServerConfiguration()
        server.access = rules
        server.proxy.domains = ["Piko.example.com"]
        for (name, endpoint) in [("www.shop.com", "shop"), ("*.blogs.org", "blogs"), ("own.org", "own.org")] {
            var host = HostConfiguration()
            (host.host, host.endpointID) = (name, endpoint)
            server.hosts.append(host)
        }
        change(&server)

        do throws(ConfigurationError) {
            try server.checkPatterns()
            return nil
        } catch {
            return error.message
        }
    }

    @Test(
        "a rule's pattern that no endpoint can match is an error",
        arguments: [
            "docs, wiki", "docs - wiki", "docs wiki", "-docs", "“docs”", "'docs'", "docs/a,wiki", "docs,wiki*",
            "docs.piko.example.com", "DOCS.piko.example.com.", "docs.piko.example.com:443/admin", "piko.example.com",
            "docs.piko.example.com*", "*.piko.example.com", "https://docs.example.com", "docs.localhost",
            "www.shop.com", "ann.blogs.org/admin", "acme/db.corp:5432", "acme/10.0.0.0/8:22", "acme/db:5000-6000",
            "crm:443", "crm:80/admin", "docs.", "intra.piko.*", "intra.piko.ex*",
        ])
    func impossible(_ pattern: String) {
        #expect(error(rule(["web", pattern], "token"))?.hasPrefix("access[0].endpoints: expected ") == true)
    }

    @Test(
        "names with dots, colons and paths are endpoints",
        arguments: [
            "*", "api.v2", "db.corp:5432", "ann@laptop", "localhost", "own.org", "example.com", "db.*", "*/.well-known",
            "shop/v1/things:list", "shop/users/id:5", "shop/piko.example.com", "db.p*", "db.corp.*", "crm:443*",
        ])
    func possible(_ pattern: String) { #expect(error(rule([pattern], "token")) == nil) }

    @Test("a workload reaches one exact target")
    func targets() {
        func check(_ pattern: String) -> String? {
            var workload = WorkloadConfiguration()
            workload.reach = [pattern]
            return error { $0.workloads = [workload] }
        }

        for exact in ["acme/db.corp:5432", "acme/10.2.0.7:22", "acme/[fd00::7]:443"] { #expect(check(exact) == nil) }
        for wide in ["acme/*.corp:5432", "acme/db:*", "acme/db:5000-6000", "acme/10.0.0.0/8:22", "acme-*/db:5432"] {
            #expect(check(wide)?.hasPrefix("workloads[0].reach: expected one endpoint") == true, "\(wide)")
        }
    }

    @Test("a shadowed pattern is an error if its rule would deny a client that the earlier rule allows")
    func shadowedRestriction() {
        for (earlier, later) in [
            ("docs*", "docs-internal"), ("docs*", "docs"), ("Docs", "docs"), ("d*", "docs*"), ("docs", "docs/admin"),
            ("*/api", "docs/api/admin"),
        ] {
            let message = error(rule([earlier], "everyone"), rule(["wiki", later], "token"))
            #expect(message?.hasPrefix("access[1].endpoints: \"\(later)\" is never reached") == true, "\(later)")
            #expect(error(rule(["wiki", later], "token"), rule([earlier, "other"], "everyone")) == nil, "\(later)")
        }

        let inside: AccessRule = rule(["db", "wiki"], "token", networks: ["10.0.0.0/8"])
        #expect(error(rule(["db"], "token"), inside) != nil)
        #expect(error(rule(["db"], "*@example.com"), rule(["db", "wiki"], "ann@example.com")) != nil)
        #expect(error(rule(["db"], "ann@example.com"), rule(["db", "wiki"], "*@example.com")) == nil)
        #expect(error(rule(["docs/api"], "everyone"), rule(["docs/apis", "docs"], "token")) == nil)
    }

    @Test("a rule that never applies is an error, unless it repeats the earlier one")
    func shadowedRule() {
        #expect(error(rule(["*"], "token"), rule(["shop"], "everyone"))?.contains("access[0] matches it first") == true)
        #expect(error(rule(["*"], "token"), rule(["shop"], "Token")) == nil)
    }

    @Test("a rule that would close a public port is a restriction")
    func shadowedPortRule() {
        var port = PublicPort()
        port.endpointID = "db"
        let message = error(rule(["*"], "token"), rule(["db"], "token")) { ($0.secretFile, $0.ports) = ("s", [port]) }
        #expect(message?.contains("never reached") == true)
    }
}
