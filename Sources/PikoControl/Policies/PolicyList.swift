// SPDX-License-Identifier: MIT
// The policies in the order in which they are asked. The lists are made anew after each reload. A policy without
// settings is nil and costs nothing.

import PikoCore

extension ServerLoop {
    /// The policies of the port for clients.
    func policies(_ configuration: ServerConfiguration) -> [any Policy] {
        let proxy = configuration.proxy
        let answers = LoginAnswers(node.logins, proxy.publicURL)
        let log = node.log.named("auth")
        let hasRules = !configuration.access.isEmpty
        let list: [(any Policy)?] = [
            // First, because verifying a token is the most expensive work that a stranger can cause.
            RatePolicy(
                node.rates, perSecond: proxy.limits.requestsPerSecondPerIP, refusals: node.refusals.requests),
            ProofPolicy(configuration, node.certificates, node.sites),
            RedirectPolicy(proxy),
            LoginPolicy(
                answers, access.permissions, agents: configuration.agentsURL, on: loop, refusals: node.refusals,
                log: log),
            HomePolicy(configuration.domain),
            EndpointListPolicy(
                offers: KnownOffers(cluster: node.cluster, table: node.table), check: access, gate: proxyGate,
                logins: node.logins),
            AccessPolicy(access, hasRules: hasRules, gate: proxyGate, answers: answers, log: log),
            hasRules ? TokenRemovalPolicy(proxyGate, node.logins) : nil,
            proxy.domains.isEmpty ? nil : DomainPolicy(),
            OriginPolicy(allowed: proxy.allowedOrigins),
        ]
        return list.compactMap(\.self)
    }
}

extension ListenerConfiguration {
    /// The policies of an agent's listener.
    var policies: [any Policy] {
        let list: [(any Policy)?] = [
            enabled ? nil : DisabledPolicy(),
            RequestAllowPolicy(allowRequests),
            BasePathPolicy(self),
            TrailingSlashPolicy(self),
        ]
        return list.compactMap(\.self)
    }
}
