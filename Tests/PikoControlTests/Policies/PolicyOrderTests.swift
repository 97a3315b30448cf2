// SPDX-License-Identifier: MIT
// The order of the server's policies, including those that features add.

import PikoCore
import PikoEngine
import TestSupport
import Testing

@testable import PikoControl
@testable import PikoProxy
@testable import PikoRuntime
@testable import PikoTokens

private struct Added: Policy {
    let name: String

    func decide(about request: any PolicyInput) -> PolicyDecision { .pass }
}

@Suite(.blocking) struct PolicyOrderTests {
    private func order(_ configuration: ServerConfiguration, adding policies: [PolicyHook]) throws -> [String] {
        var configuration = configuration
        configuration.engine.loops = 1
        let tokens = try NodeTokens(configuration, log: .quiet)
        let node = try ServerNode(configuration: configuration, tokens: tokens, log: .quiet, mainThread: MainThread())
        defer { _ = node.loops.end() }
        var hooks = ThreadSafeHooks()
        hooks.policies = policies
        node.install(hooks)
        return node.loops.members[0].loop.sync {
            let server = ServerLoop(node: node, index: 0)
            return withExtendedLifetime(server) {
                server.makePolicies(for: node.configuration).map { ($0 as? Added)?.name ?? "\(type(of: $0))" }
            }
        } ?? []
    }

    @Test("each stage has its place, and the policies of one stage run in the order of their registration")
    func everything() throws {
        var configuration = ServerConfiguration()
        configuration.domain = "piko.example.com"
        configuration.proxy.limits.requestsPerSecondPerIP = 10
        configuration.proxy.redirectAddr = HostPort(host: "127.0.0.1", port: 80)
        configuration.proxy.domains = ["piko.example.com"]
        configuration.access = [AccessRule()]
        var hooks = PolicyStage.allCases.reversed().map { stage in
            PolicyHook(at: stage) { _ in Added(name: "\(stage)") }
        }
        hooks.append(PolicyHook(at: .login) { _ in Added(name: "second login") })
        let expected = [
            "RatePolicy", "ACMEChallengeGuard", "challenge", "RedirectPolicy", "login", "second login",
            "HomePagePolicy",
            "EndpointListPolicy", "AccessPolicy", "TokenRemovalPolicy", "HostAllowlistPolicy", "OriginPolicy",
        ]
        #expect(try order(configuration, adding: hooks) == expected)
    }

    @Test("a policy without settings is not in the list")
    func defaults() throws {
        var configuration = ServerConfiguration()
        configuration.insecure = true
        let names = try order(configuration, adding: [PolicyHook(at: .login) { _ in nil }])
        #expect(names == ["EndpointListPolicy", "AccessPolicy", "OriginPolicy"])
    }
}
