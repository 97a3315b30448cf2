// SPDX-License-Identifier: MIT
// Problems that a node's components report: a full disk, a reached limit, an unhealthy service. Pure.

import PikoCore

extension ProblemReport {
    /// Splits the subject of a report about an unhealthy service into the endpoint, and the agent's process id and
    /// name.
    var service: (endpoint: String, process: String, agent: String)? {
        let names = subject.split(separator: "\n", omittingEmptySubsequences: false).map(String.init)
        return cause == .unhealthyService && names.count == 3 ? (names[0], names[1], names[2]) : nil
    }
}

extension ClusterProblemList {
    /// Turns the nodes' reports into problems. Equal reports of several nodes become one entry.
    static func makeProblemsFromReports(in nodes: [NodeDiagnosticFacts]) -> [Problem] {
        let all = nodes.sorted { $0.id < $1.id }.flatMap { node in
            node.reports.compactMap { report in
                makeProblem(from: report, on: node.id, now: node.time).map {
                    (cause: [report.cause.rawValue, report.subject], entry: (name: node.id, problem: $0))
                }
            }
        }
        return Dictionary(grouping: all, by: \.cause).values.map { group in
            // If the problem is not about the reporting node, all nodes report it under the same name. Keep one copy,
            // instead of merging them into "The same on ...".
            let isSame = group.allSatisfy { $0.entry.problem.name == group[0].entry.problem.name }
            return isSame ? group[0].entry.problem : mergeIntoOneProblem(group.map(\.entry))
        }
    }

    static func kind(of report: ProblemReport) -> Problem.Kind? {
        if report.cause == .noSecondNode { return .noSecondNode }
        return report.service == nil ? makeProblem(from: report, on: "", now: .epoch)?.kind : .serviceUnhealthy
    }

    /// Returns nil for causes that only a newer version knows, and for those that other functions handle.
    private static func makeProblem(from report: ProblemReport, on node: String, now: WallTime) -> Problem? {
        var problem =
            makeLocalNodeProblem(from: report, on: node) ?? makeKeyOrCertificateProblem(
                from: report, on: node, now: now)
            ?? makeAccessControlProblem(from: report)
        problem = problem ?? makeTenantLimitProblem(from: report, on: node)
        problem = problem ?? makeUnenforcedFeatureProblem(from: report) ?? makeIsolatedNodeProblem(from: report)
        problem = problem ?? makeConfigurationProblem(from: report, on: node)
        problem?.since = report.since
        return problem
    }

    /// Returns one problem for each agent with unhealthy services. If many agents report the same reason, they share
    /// one problem.
    static func findUnhealthyServiceProblems(in nodes: [NodeDiagnosticFacts]) -> [Problem] {
        let all = nodes.flatMap(\.reports).compactMap { report in report.service.map { (service: $0, report: report) } }
            .sorted { ($0.service.endpoint, $0.service.process) < ($1.service.endpoint, $1.service.process) }
        let agents = Dictionary(grouping: all, by: \.service.process).values.sorted {
            ($0[0].service.endpoint, $0[0].service.process) < ($1[0].service.endpoint, $1[0].service.process)
        }

        let byReason = Dictionary(grouping: agents) { $0[0].report.detail }
        let groups = byReason.values.flatMap { agents in agents.count < groupSize ? agents : [Array(agents.joined())] }
        let isPartial = nodes.contains { $0.shortened.contains(Problem.Kind.serviceUnhealthy.rawValue) }

        return groups.map { group in
            let first = group[0].service
            let endpoints = Set(group.map(\.service.endpoint)).sorted()
            let names = Dictionary(group.map { ($0.service.process, $0.service.agent) }) { name, _ in name }.values
            let isOne = endpoints.count == 1 && names.count == 1
            var problem = Problem(
                .serviceUnhealthy, subject: "\(first.endpoint) \(first.process)", level: .warning,
                what:
                    "The service\(isOne ? "" : "s") of \(formatNameList(endpoints)) "
                    + "behind the agent\(names.count == 1 ? "" : "s") "
                    + "\(formatNameList(names.sorted())) \(isOne ? "is" : "are") unhealthy.")

            let reason = group[0].report.detail
            problem.why = isOne ? formatAsSentence(reason) : "The service of \(first.endpoint): \(reason)."
            if isPartial, !isOne { problem.why += " More may be unhealthy than the nodes can list." }
            problem.endpoints = endpoints
            problem.since = group.map(\.report.since).min()
            return problem
        }
    }

    /// One entry for each error that agents have reported after an outage.
    static func findPastAgentOutageProblems(in nodes: [NodeDiagnosticFacts]) -> [Problem] {
        let reports = nodes.flatMap(\.reports).filter { $0.cause == .agentOutage }
        return Dictionary(grouping: reports, by: \.detail).map { error, group in
            let agents = Set(group.map(\.subject)).sorted()
            let subject = agents.count == 1 ? "The agent \(agents[0]) has" : "The agents \(formatNameList(agents)) have"
            var problem = Problem(
                .agentOutage, subject: error, level: .warning, what: "\(subject) reconnected after an outage.")
            problem.why = "The reported error: \(error)."
            problem.since = group.map(\.since).min()
            return problem
        }
    }

    /// One entry for all agents that cannot reach a second node.
    static func findNoSecondNodeProblems(in nodes: [NodeDiagnosticFacts]) -> [Problem] {
        let reports = nodes.flatMap(\.reports).filter { $0.cause == .noSecondNode }
        // Skip this problem on a single node: agents may still report it for minutes after the other nodes have left.
        guard nodes.count > 1, !reports.isEmpty else { return [] }

        let agents = Set(reports.map(\.subject)).sorted()
        let subject = agents.count == 1 ? "The agent \(agents[0])" : "The agents \(formatNameList(agents))"
        var problem = Problem(
            .noSecondNode, subject: "", level: .warning, what: "\(subject) cannot reach a second node.")
        problem.why = "Each dial arrives at the same node. If that node fails, requests wait for a new tunnel."

        let lost = Set(nodes.flatMap(\.links).filter { $0.port == "gossip" && $0.isReplaced != true }.map(\.node))
            .subtracting(nodes.flatMap(\.dismissed)).sorted()
        if lost.isEmpty {
            problem.advice =
                "Check that a second node runs behind the agent's URL. If so, balance agents by round robin, not by "
                + "least connections (leastconn), source address or cookie. If an agent reaches one node on purpose, "
                + "set its connect.tunnels to 1."
        } else {
            problem.why += " \(formatNameList(lost)) \(lost.count == 1 ? "is" : "are") unreachable."
            problem.advice =
                "Restore the unreachable nodes behind the agent's URL. If there are none, balance agents by round "
                + "robin, not by least connections (leastconn), source address or cookie."
        }
        problem.since = reports.map(\.since).min()
        return [problem]
    }

    private static func makeConfigurationProblem(from report: ProblemReport, on node: String) -> Problem? {
        switch report.cause {
        case .reloadRejected:
            var problem = Problem(
                .reloadRejected, subject: node, level: .warning, what: "\(node) has rejected its new configuration.")
            problem.why = "It still uses the old one. The error: \(report.detail)."
            problem.advice = "Correct the configuration, and reload it."
            return problem
        case .wrongAddress:
            let words = report.subject.split(separator: " ", maxSplits: 1)
            guard words.count == 2 else { return nil }
            var problem = Problem(
                .addressWrong, subject: report.subject, level: words[0] == "proxy" ? .critical : .warning,
                what: "The \(words[0]) address \(words[1]) leads to another node.")
            problem.why = report.detail
            problem.advice = "Give each node a \(words[0]).advertise_addr that reaches only that node."
            return problem
        default: return nil
        }
    }

    /// Problems of the reporting node itself, such as a full disk or a reached limit.
    private static func makeLocalNodeProblem(from report: ProblemReport, on node: String) -> Problem? {
        switch report.cause {
        case .diskFull:
            var problem = Problem(.diskFull, subject: node, level: .critical, what: "\(node) cannot write to its disk.")
            problem.why = "\(report.subject): \(report.detail)."
            problem.advice =
                "Free disk space, or make this folder writable. Until then, a restart of all nodes loses revocations."
            return problem
        case .limitReached:
            var problem = Problem(
                .limitReached, subject: "\(node) \(report.subject)", level: .critical,
                what: "\(node) refuses \(report.detail).")
            problem.why = "It has reached \(report.subject)."
            problem.why += " The load may have grown, or clients or slow services may hold on to their connections."
            return problem
        case .quotaReached:
            var problem = Problem(
                .limitReached, subject: "\(node) \(report.subject)", level: .warning,
                what: "\(node) refuses \(report.detail).")
            problem.why = "They have reached \(report.subject)."
            problem.advice = "Behind a load balancer, check trusted_proxies. If clients share an IP, raise this limit."
            return problem
        case .amplificationLimit:
            var problem = Problem(
                .limitReached, subject: "\(node) \(report.subject)", level: .warning,
                what: "\(node) drops packets on the UDP port \(report.subject).")
            problem.why = "They exceed an amplification limit."
            problem.advice = "If a firewall keeps this port private, set \(report.detail) to false."
            return problem
        case .webhookFailed:
            var problem = Problem(
                .notifyFails, subject: node, level: .warning, what: "\(node) cannot deliver alerts to notify.url.")
            problem.why = formatAsSentence(report.detail)
            problem.advice = "Check this URL, and the network path to it. Until then, alerts do not arrive."
            problem.delivery = .never
            return problem
        case .invalidCertificateFiles:
            var problem = Problem(
                .filesRefused, subject: node, level: .warning, what: "\(node) cannot use its new certificate files.")
            problem.why = "They are damaged, or certificate and key do not match, so it still uses the old ones."
            problem.advice = "See its log, and replace the files."
            return problem
        case .duplicateNodeID:
            var problem = Problem(
                .identityShared, subject: report.subject, level: .critical,
                what: "Two nodes have the id \(report.subject).")
            problem.why = "The other one is at \(report.detail)."
            problem.advice = "Give each node a unique cluster.node_id, or remove this key."
            return problem
        default: return nil
        }
    }

    /// Problems with keys and certificates that an operator must replace or correct.
    private static func makeKeyOrCertificateProblem(from report: ProblemReport, on node: String, now: WallTime)
        -> Problem?
    {
        switch report.cause {
        case .missingKeySet, .staleKeySet:
            let hasOld = report.cause == .staleKeySet
            var problem = Problem(
                .tokenKeysMissing, subject: "\(node) \(report.subject)", level: hasOld ? .warning : .critical,
                what: "\(node) cannot read its JSON Web Key Set.")
            problem.why =
                "\(report.subject).auth.jwks.endpoint returns no key set, so "
                + (hasOld ? "tokens with newer keys are refused." : "all tokens are refused.")
            if !report.detail.isEmpty { problem.why += " The error: \(report.detail)." }
            return problem
        case .missingWorkloadKeys:
            var problem = Problem(
                .tokenKeysMissing, subject: "\(node) \(report.subject)", level: .warning,
                what: "\(node) has no keys of the issuer \(report.subject).")
            problem.why = "It refuses the workloads of this issuer. The error: \(report.detail)."
            problem.advice = "Check issuer and jwks.endpoint in workloads, and the network path to them."
            return problem
        case .providerFails:
            var problem = Problem(
                .ssoUnavailable, subject: "", level: .warning, what: "The SSO provider is unavailable.")
            problem.why = "New logins fail at \(node). The error: \(report.detail)."
            return problem
        case .gossipKeysDiffer:
            // Only a warning, because any host that reaches the gossip port can cause it.
            var problem = Problem(
                .gossipKeysDiffer, subject: report.subject, level: .warning,
                what: "The node at \(report.subject) has other gossip keys than \(node).")
            problem.why = "They cannot decrypt each other's gossip, so they form two clusters."
            problem.advice = "\(sameGossipKeysAdvice) If no node is there, close the port to it."
            return problem
        case .keyChanged:
            var problem = Problem(.keyChanged, subject: node, level: .warning, what: "\(node) has a new TLS key.")
            problem.why = "Earlier tokens pin \(report.detail), and no longer match."
            problem.advice = "Restore the previous files of proxy.tls. If you planned the change, restart the node."
            return problem
        case .cannotOrderCertificates:
            var problem = Problem(
                .certificateEnds, subject: "\(node) orders", level: .critical, what: "\(node) orders no certificates.")
            problem.why = "It has no \(report.subject)."
            problem.advice = "Set it, so that clients can use HTTPS."
            return problem
        case .deviceKeyExpires:
            guard let end = Double(report.detail) else { return nil }
            var problem = Problem(
                .tokenEnds, subject: report.subject, level: .warning,
                what:
                    "The device key \(report.subject) expires "
                    + "\(formatRelativeTime(WallTime(unixSeconds: end), from: now))."
            )
            problem.why = "New devices cannot enrol after that."
            problem.advice = "Create a new key with 'piko token agent --device' for your image or installer."
            return problem
        default: return nil
        }
    }

    private static func makeTenantLimitProblem(from report: ProblemReport, on node: String) -> Problem? {
        let words = report.subject.split(separator: " ", maxSplits: 1)
        guard report.cause == .tenantLimitReached, words.count == 2 else { return nil }
        var problem = Problem(
            .limitReached, subject: "\(node) \(report.subject)", level: .warning,
            what: "\(node) refuses \(words[0]) of the tenant \(words[1]).")
        problem.why = "The tenant has reached its limits.\(words[0])."
        problem.advice = "Check its agents and services, or raise this limit."
        problem.owner = FairShareOwner(tenant: String(words[1]))
        problem.tenants = [String(words[1])]
        return problem
    }

    /// Problems with the authentication of devices.
    private static func makeAccessControlProblem(from report: ProblemReport) -> Problem? {
        switch report.cause {
        case .missingDeviceID:
            var problem = Problem(
                .deviceRefused, subject: "", level: .critical, what: "Devices without persistent storage are refused.")
            problem.why = "They have no connect.device_id. The last one connected from \(report.detail)."
            problem.advice =
                "Set connect.device_id on each. If you cannot reach them, set upstream.allow_devices_without_id on all "
                + "nodes. Any holder of the device key who knows their hardware can then take their names."
            return problem
        case .duplicateDevice:
            var problem = Problem(
                .identityShared, subject: report.subject, level: .warning,
                what: "Two machines use the token of \(report.subject).")
            problem.why = report.detail.isEmpty ? "" : "They connect from \(report.detail)."
            problem.advice = "One of them is a clone. To revoke both:"
            problem.command = UntrustedText.revokeCommand(report.subject)
            return problem
        default: return nil
        }
    }
}
