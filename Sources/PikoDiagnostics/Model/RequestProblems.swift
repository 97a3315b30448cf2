// SPDX-License-Identifier: MIT
// Problems with what clients get: errors, or no response at all. They are the last resort of the list, so requests that
// a known cause explains are added to its entry. What clients can cause alone does not count. Pure.

import PikoCore

/// The requests of one endpoint on all nodes. Times are by this node's clock.
struct EndpointTraffic {
    /// Where the newest failure happened.
    enum Origin {
        case service
        /// The connection broke, in the service or on the way to it.
        case path
        case noAgent, peer, node
    }

    let endpoint: String
    var count: UInt64 = 0
    var failed: UInt64 = 0
    var cause: String?
    var agent: AgentLabel?
    var abandoned: [WallTime] = []
    var waitingSince = WallTime.distantFuture
    var lastAnswer = WallTime.distantPast
    var lastSuccess = WallTime.distantPast
    var lastFailure = WallTime.distantPast

    static func sums(_ nodes: [NodeFacts]) -> [EndpointTraffic] {
        let rows = nodes.flatMap { node in node.failing.map { (lead: node.lead, row: $0) } }
        var sums: [String: EndpointTraffic] = [:]
        func time(_ one: (lead: ClockOffset?, row: NodeFacts.Requests)) -> WallTime {
            (one.row.lastFailure ?? .epoch).removing(one.lead)
        }
        for (lead, row) in rows.sorted(by: { time($0) < time($1) }) {
            sums[row.endpoint, default: EndpointTraffic(endpoint: row.endpoint)].add(row, lead: lead)
        }
        return sums.values.sorted { $0.endpoint < $1.endpoint }
    }

    private mutating func add(_ row: NodeFacts.Requests, lead: ClockOffset?) {
        func local(_ time: WallTime?) -> WallTime { (time ?? .distantPast).removing(lead) }
        count &+= row.count
        failed &+= row.failed
        // A node that only declines forwarded requests has failed no client: its peer tries another.
        if row.cause != nil, row.failed > 0 || Self.origin(of: row.cause) != .noAgent { cause = row.cause }
        agent = row.agent ?? agent
        abandoned += (row.abandoned ?? []).map { $0.removing(lead) }
        waitingSince = min(waitingSince, (row.waitingSince ?? .distantFuture).removing(lead))
        lastAnswer = max(lastAnswer, local(row.lastAnswer))
        lastSuccess = max(lastSuccess, local(row.lastSuccess))
        lastFailure = max(lastFailure, local(row.lastFailure))
    }

    var origin: Origin { failed == 0 ? .path : Self.origin(of: cause) }

    private static func origin(of cause: String?) -> Origin {
        guard let cause else { return .service }
        switch ProxyError.Cause.allCases.first(where: { cause == "\($0.text)" }) {
        case .noAgent: return .noAgent
        case .noNode, .nodesApart: return .peer
        case .closed: return .path
        case .sharesLogins, .fairShare, .tenantLimit: return .node
        case .some: return .service
        case nil: break
        }
        switch ProxyError.kind(text: cause) {
        case .noUpstreams: return .noAgent
        case .overloaded, .draining: return .node
        default: return TokenFault(text: cause) == nil ? .path : .node
        }
    }

    /// At least 3 requests, and every twentieth, have failed.
    static func isFailing(_ failed: UInt64, of count: UInt64) -> Bool { failed >= 3 && failed >= count / 20 }
    var isFailing: Bool { Self.isFailing(failed, of: count) }

    var silentSince: WallTime { max(waitingSince, lastAnswer) }

    func isHanging(at now: WallTime) -> Bool {
        now - silentSince >= RequestWindow.hang.silence
            && abandoned.count { $0 >= lastAnswer } >= RequestWindow.hang.requests
    }

    func hasRecovered(at now: WallTime) -> Bool {
        lastSuccess > lastFailure || now - lastSuccess < RequestWindow.length
    }
}

extension Problems {
    /// Adds failed requests to the entries of their causes, which become critical then.
    /// - Returns: the endpoints that were explained, and the traffic that may need entries of its own.
    static func attribute(
        _ traffic: [EndpointTraffic], to causes: inout [Problem], isServed: (String) -> Bool
    ) -> (explained: Set<String>, rest: [EndpointTraffic]) {
        var shares: [Int: [EndpointTraffic]] = [:]
        var rest: [EndpointTraffic] = []
        for sum in traffic {
            let isAffected = sum.failed > 0 || !sum.abandoned.isEmpty
            if isAffected, let index = cause(of: sum, among: causes, isServed: isServed(sum.endpoint)) {
                shares[index, default: []].append(sum)
            } else if sum.origin != .noAgent {
                // Without an entry, the missing agent is back or was revoked.
                rest.append(sum)
            }
        }
        for (index, sums) in shares {
            let (failed, count) = (sums.reduce(0) { $0 &+ $1.failed }, sums.reduce(0) { $0 &+ $1.count })
            guard EndpointTraffic.isFailing(failed, of: count) else { continue }
            causes[index].level = .critical
            causes[index].why += (causes[index].why.isEmpty ? "" : " ") + failures(sums)
            causes[index].covered += sums.map { Problem.name(.requestsFail, $0.endpoint) }
        }
        return (Set(shares.values.joined().map(\.endpoint)), rest)
    }

    private static func cause(of sum: EndpointTraffic, among causes: [Problem], isServed: Bool) -> Int? {
        let origin = sum.origin
        let own = causes.firstIndex { problem in
            guard problem.endpoints.contains(sum.endpoint) else { return false }
            return switch problem.kind {
            case .serviceUnhealthy: origin == .service || origin == .path
            case .agentsRefused: !isServed
            default: !isServed || origin == .noAgent || origin == .path && sum.failed > 0
            }
        }
        if let own { return own }
        return causes.firstIndex { problem in
            switch problem.kind {
            // Endpoints beyond `metrics.endpoints` share the empty name.
            case .agentGone: origin == .noAgent && !isServed && (problem.isPartial || sum.endpoint.isEmpty)
            case .nodeRestarts, .nodeSilent, .portClosed:
                problem.level == .critical && (origin == .peer || origin == .path && sum.failed > 0 && !sum.isTimeout)
            case .limitReached, .tokenKeysMissing: problem.level == .critical && origin == .node
            default: false
            }
        }
    }

    /// - Parameter isAllTraffic: no failure belongs to another entry, so the totals of the nodes can be used.
    static func requests(
        _ traffic: [EndpointTraffic], _ nodes: [NodeFacts], isAllTraffic: Bool, _ now: WallTime
    ) -> [Problem] {
        let failing = Dictionary(grouping: traffic.filter(\.isFailing), by: \.cause).values.flatMap { sums in
            [.service, .path].contains(sums[0].origin) ? byAgent(sums) : [sums]
        }
        let hanging = byAgent(traffic.filter { !$0.isFailing && $0.isHanging(at: now) })
        let problems = failing.map(failure) + hanging.map { hang($0, now) }
        guard failing.isEmpty else { return problems }
        let all = nodes.reduce(0) { $0 &+ $1.requests }
        let failed: UInt64 = isAllTraffic ? nodes.reduce(0) { $0 &+ $1.failed } : traffic.reduce(0) { $0 &+ $1.failed }
        guard failed >= 5, failed > all / 100 else { return problems }
        var problem = Problem(
            .requestsFail, "", .critical, "\(failed) of \(text(all, "request")) failed in the last minute.")
        let worst = traffic.filter { $0.failed > 0 }.sorted { ($1.failed, $0.endpoint) < ($0.failed, $1.endpoint) }
        problem.why = worst.isEmpty ? "" : "Most of them went to \(text(worst.map(\.shownName)))."
        problem.advice = "The log names each request that failed, and the reason."
        return problems + [problem]
    }

    /// One group for each agent, or one for all if there are many.
    private static func byAgent(_ sums: [EndpointTraffic]) -> [[EndpointTraffic]] {
        let known = Dictionary(grouping: sums.filter { $0.agent != nil }, by: \.agent).values
        let groups = Array(known) + sums.filter { $0.agent == nil }.map { [$0] }
        return groups.count < groupSize ? groups : [sums]
    }

    private static func failures(_ sums: [EndpointTraffic]) -> String {
        let (failed, count) = (sums.reduce(0) { $0 &+ $1.failed }, sums.reduce(0) { $0 &+ $1.count })
        let names = text(sums.filter { $0.failed > 0 }.map(\.shownName))
        return "\(failed) of \(text(max(count, failed), "request")) to \(names) failed in the last minute."
    }

    /// What the endpoints of a group have in common, as the end of an entry.
    private static func owner(_ sums: [EndpointTraffic]) -> String {
        guard sums.count > 1, let agent = sums[0].agent else { return "" }
        if sums.allSatisfy({ $0.agent == agent }) { return " All are behind the agent \(agent.text)." }
        let isOneTenant = !agent.tenant.isEmpty && sums.allSatisfy { $0.agent?.tenant == agent.tenant }
        return isOneTenant ? " All belong to the tenant \(agent.tenant)." : ""
    }

    private static func failure(_ sums: [EndpointTraffic]) -> Problem {
        let first = sums[0]
        var problem = Problem(.requestsFail, first.endpoint, .critical, failures(sums) + owner(sums))
        problem.endpoints = sums.map(\.endpoint).filter { !$0.isEmpty }
        problem.why = first.cause.map { "The latest error: \($0)." } ?? "The service responds with errors."
        problem.advice =
            switch first.origin {
            case .service: first.cause == nil ? "See the log of the service." : "Check the service and its address."
            case .peer: "Check the network between the nodes."
            case .node: "See the log of the nodes."
            case .path, .noAgent: "The agent's log shows whether the service or the tunnel has failed."
            }
        return problem
    }

    private static func hang(_ sums: [EndpointTraffic], _ now: WallTime) -> Problem {
        let names = text(sums.map(\.shownName))
        var problem = Problem(
            .requestsUnanswered, sums[0].endpoint, .warning,
            "Requests to \(names) get no response." + owner(sums))
        problem.endpoints = sums.map(\.endpoint).filter { !$0.isEmpty }
        problem.since = sums.map(\.silentSince).min()
        problem.why = "The agent is connected, but clients give up before the service responds."
        problem.advice = "Check whether the service hangs or is overloaded."
        return problem
    }
}

extension EndpointTraffic {
    fileprivate var shownName: String { endpoint.isEmpty ? "other endpoints" : endpoint }
    fileprivate var isTimeout: Bool { cause?.firstRange(of: "timeout") != nil }
}
