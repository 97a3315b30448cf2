// SPDX-License-Identifier: MIT
// Facts of this node for the list of what is wrong: certificates that end, limits that refuse somebody, and tokens that
// end. Control loop only.

import PikoCluster
import PikoCore
import PikoEngine
import PikoRuntime
import PikoTokens
import Synchronization

extension ServerNode {
    /// The other active nodes that do not check who gets in. Empty if this node has no rules either.
    var openNodes: [String] {
        configuration.access.isEmpty ? [] : otherNodes.filter { !$0.checksAccess }.map(\.id)
    }

    /// The certificates that end soon, and those that piko could not order.
    func endingCertificates(_ now: Double) -> [NodeFacts.Certificate] {
        certificateStates.filter { $0.needsAttention(now: WallTime(unixSeconds: now)) }.map { state in
            var certificate = NodeFacts.Certificate(
                port: state.isOfPort ? state.name : nil, host: state.isOfPort ? nil : state.name,
                ends: state.end?.unixSeconds, isAutomatic: state.key.isEmpty)
            certificate.failure = state.reason.isEmpty ? nil : state.reason
            return certificate
        }
    }
}

/// Notices the limits that have refused clients or agents since the last look.
struct ReachedLimits {
    /// Seconds for which a limit counts as reached.
    private static let duration = 60.0

    private var counts: [String: UInt64] = [:]

    /// - Parameter operators: how many connections the admin port has refused.
    mutating func poll(_ node: ServerNode, operators: UInt64) {
        let (refusals, tokens) = (node.refusals, node.tokens.counters.refused)
        let limits: [(name: String, refused: String, count: UInt64)] = [
            ("proxy.limits.connections", "clients", refusals.connections["connections"]),
            ("upstream.limits.sessions", "agents", refusals.sessions.load(ordering: .relaxed)),
            ("upstream.limits.streams_per_session", "requests", refusals.streams[]),
            ("its limit of open files", "connections", refusals.descriptors.load(ordering: .relaxed)),
            ("its memory for requests", "requests", node.heads.shortages.load(ordering: .relaxed)),
            ("its limit of tokens to check", "clients", tokens["proxy", "overloaded"]),
            ("its limit of agents' tokens to check", "agents", tokens["upstream", "overloaded"]),
            ("its limit of agents that connect at once", "agents", refusals.dials.load(ordering: .relaxed)),
            ("its limit of people who log in at once", "people", refusals.logins.load(ordering: .relaxed)),
            ("its limit of connections to the admin port", "operators", operators &+ tokens["admin", "overloaded"]),
        ]
        // One client can cause these alone.
        let quotas: [(name: String, refused: String, count: UInt64)] = [
            (
                "proxy.limits.connections_per_ip", "clients with too many connections",
                refusals.connections["connections_per_ip"]
            ), ("proxy.limits.requests_per_second_per_ip", "clients with too many requests", refusals.requests[]),
        ]
        note(limits, as: .limitReached, at: node)
        note(quotas, as: .quotaReached, at: node)
        let files = node.tls.refusals?[] ?? 0
        if files > counts.updateValue(files, forKey: "tls") ?? 0 {
            node.problems.reports.add(.invalidCertificateFiles, "certificate", "", for: 15 * Self.duration)
        }
        // A node without a disk may get its certificates from others.
        if let missing = node.hooks.certificates?.missingKey, node.readiness.hasCluster.load(ordering: .relaxed),
            missing != "state_dir" || node.otherNodes.isEmpty
        {
            node.problems.reports.add(.cannotOrderCertificates, missing, "", for: 10)
        }
        if let fault = node.table.diskFault { node.problems.reports.add(.diskFull, "state_dir", fault, for: 10) }
    }
}

extension ReachedLimits {
    private mutating func note(
        _ limits: [(name: String, refused: String, count: UInt64)], as cause: ProblemReport.Cause,
        at node: ServerNode
    ) {
        for (name, refused, count) in limits where count > counts.updateValue(count, forKey: name) ?? 0 {
            node.problems.reports.add(cause, name, refused, for: Self.duration)
        }
    }
}

/// Notices key sets that cannot be read, so that tokens are refused.
struct MissingKeys {
    /// Seconds for which a failure counts. The next try comes earlier.
    private static let duration = 25.0

    private var failures: [String: UInt64] = [:]

    mutating func poll(_ node: ServerNode) {
        for port in node.tokens.all {
            let count = node.tokens.counters.failures[port.port]
            guard count > failures.updateValue(count, forKey: port.port) ?? 0 else { continue }
            node.problems.reports.add(port.haveKeys ? .staleKeySet : .missingKeySet, port.port, "", for: Self.duration)
        }
    }
}

/// Finds agents whose tokens end within a week. Thousands of them may be connected, so it does not look every second.
final class EndingTokens {
    /// Time between two looks.
    private static let interval: TimeAmount = .seconds(5)
    /// Seconds before the end of a token that are worth an entry.
    private static let notice = 7 * 86_400.0
    /// Tokens that are valid for less than this are renewed by a program.
    private static let shortest = 14 * 86_400.0

    private let node: ServerNode
    private let loop: EventLoop
    private var next: Deadline = .distantPast
    private(set) var ending: [NodeFacts.Token] = []

    init(_ node: ServerNode, on loop: EventLoop) {
        self.node = node
        self.loop = loop
    }

    func poll() {
        guard loop.now >= next else { return }
        next = loop.now + Self.interval
        let now = WallTime.now.unixSeconds
        LoopQuery.start(from: node.loops, to: loop) { loop in
            loop.tunnels.values.compactMap { tunnel -> NodeFacts.Token? in
                guard tunnel.expiry.unixSeconds - now < Self.notice, let bearer = tunnel.agent.bearer,
                    tunnel.expiry.unixSeconds - (bearer.issuedAt?.unixSeconds ?? 0) > Self.shortest
                else { return nil }
                return NodeFacts.Token(name: bearer.name, ends: tunnel.expiry.unixSeconds)
            }
        } completion: { [weak self] parts in
            let all = Dictionary(parts.flatMap { $0 }.map { ($0.name, $0) }) { $0.ends < $1.ends ? $0 : $1 }
            self?.ending = Array(all.values.sorted { ($0.ends, $0.name) < ($1.ends, $1.name) }.prefix(50))
        }
    }
}
