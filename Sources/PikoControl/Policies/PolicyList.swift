// SPDX-License-Identifier: MIT
// The policies in the order in which they run. The list is created again after each reload. A policy without settings
// is nil and costs nothing.

import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime

extension ServerLoop {
    /// The policies of the proxy port.
    func makePolicies(for configuration: ServerConfiguration) -> [any Policy] {
        let proxy = configuration.proxy
        let authenticator = node.hooks.authenticator
        let context = PolicyContext(
            configuration: configuration, permissions: access.permissions, loop: loop, refusals: node.refusals)

        var list: [(any Policy)?] = []
        func add(_ policy: (any Policy)?) { list.append(policy) }
        func add(stage: PolicyStage) {
            for hook in node.hooks.policies where hook.stage == stage { add(hook.make(context)) }
        }

        // First, because verifying a token is the most expensive work that an anonymous client can cause.
        add(RatePolicy(node.rates, perSecond: proxy.limits.requestsPerSecondPerIP, refusals: node.refusals.requests))
        add(node.hooks.certificates == nil ? ACMEChallengeGuard(configuration, sites: node.sites) : nil)
        add(stage: .challenge)
        add(RedirectPolicy(proxy))
        add(StartupPolicy(configuration, readiness: node.readiness, on: loop))
        add(stage: .login)
        add(HomePagePolicy(configuration.domain))
        add(
            EndpointListPolicy(
                offers: node.knownOffers, check: access, gate: proxyGate,
                authenticator: authenticator))
        add(
            AccessPolicy(
                configuration, check: access, gate: proxyGate, authenticator: authenticator, log: node.log.named("auth")
            ))
        add(TokenRemovalPolicy(configuration, gate: proxyGate, tokens: node.tokens, authenticator: authenticator))
        let isLocalOnly = configuration.isProxyPortLocalOnly
        add(proxy.domains.isEmpty && !isLocalOnly ? nil : HostAllowlistPolicy(checksPeers: isLocalOnly))
        add(isLocalOnly ? LocalClientPolicy(machine: LocalMachine.current.proxies) : nil)
        add(OriginPolicy(allowed: proxy.allowedOrigins, refusesCrossSite: isLocalOnly))

        return list.compactMap(\.self)
    }
}
