// SPDX-License-Identifier: MIT
// The state machine that finds a request's upstream: events in, actions out. It has no sockets or clock, and allocates
// nothing before a failure.

/// One request's search for an upstream: what was tried, why it failed, and how much time is left.
///
/// A request that no service can have seen goes on while there is an untried agent or time to wait for one, unless a
/// listed reason is final. Untried candidates come first, one at a time, each with a dial timeout of its own. Without
/// one, the request waits for a change, and retries temporary failures with backoff (`FailedCandidates`). Only that
/// uses up the queue timeout. `ProxyError.Retry.never` ends the search, and `isFinal` ends it for one candidate.
///
/// An agent has one service and selects nothing, so it never calls `nextAction`.
public struct UpstreamSearch: Sendable {
    public enum Action: Equatable, Sendable {
        /// Open a stream. After a move to the tunnel's loop, or after a ping, `nextAction` returns the same tunnel.
        case open(TunnelID)
        case forward(NodeChoice)
        /// Call `nextAction` at this time, or as soon as the endpoint's tunnels or peers change.
        case wait(until: Deadline)
        case fail(ProxyError)
    }

    /// When the request can be sent again.
    enum Replay: Sendable { case never, ifUnseen, always }

    struct Attempt: Sendable {
        let candidate: UpstreamCandidate
        let start: Deadline
    }

    /// A candidate that is not available now, but may be by the deadline.
    private struct Expectation {
        let deadline: Deadline
        /// Whether the wait uses up the queue timeout. That of a sticky client has its own limit.
        var isQueued: Bool = true
        /// Whether a candidate that has failed may be the one.
        var allowsRetries: Bool = true
    }

    private enum State: Sendable {
        case idle
        case opening(Attempt)
        case sent(Attempt)
        case failed(Attempt, ProxyError)
        case waiting(since: Deadline)
    }

    /// How often services may get an idempotent request, on all hops together. It may be what crashes them.
    static let maxDeliveries: UInt8 = 3
    /// Ends a search although new tunnels keep appearing.
    private static let maxCandidates: Int = 256
    /// Time for which a streamed request avoids the nodes that it has passed. They had no agent a moment ago, whatever
    /// gossip says, and could not forward it again.
    private static let trailTimeout: TimeAmount = FailoverTiming.gossipSpread

    private var state: State = .idle
    private var failed = FailedCandidates()
    public private(set) var progress = SearchProgress()
    /// How long the request has waited on this node.
    private var waitedHere: TimeAmount = .zero
    /// Until when the client waits for its sticky agent; nil before that wait.
    private var stickyEnd: Deadline?
    private var hedge = Hedge()
    /// The most informative error of an upstream, and why this node last refused to use one of its tunnels.
    private var upstreamError: ProxyError?
    private var localError: ProxyError?
    /// An upstream of this hop was lost after a service may have seen the request.
    private var wasLost: Bool = false
    /// A retry uses a connection instead, which reaches all loops of a peer.
    public private(set) var hasUsedPeerSession: Bool = false
    public private(set) var hasUsedTunnel: Bool = false
    private var hasUsedPeer: Bool = false
    /// An upstream has got early bytes and has not refused the request, so no other one may be tried.
    public private(set) var mayHaveDeliveredEarlyBytes: Bool = false

    public init() {}

    /// Whether this node has denied the client because of an agent's `allow` list.
    public var wasDeniedForAgent: Bool { localError == .refusedByPolicy }

    /// How long a TCP client waits for one upstream to accept it. Only a refusal lets it go on, so the time grows if
    /// there is more to try: an agent may have a longer dial timeout, and a peer dials through one agent after another.
    public static func acceptTimeout(forOneDial timeout: TimeAmount, tunnels: Int) -> TimeAmount {
        timeout * UInt64(min(max(tunnels, 1), 5))
    }
}

// MARK: Events

extension UpstreamSearch {
    /// A peer has sent its progress, with the request or with its refusal.
    /// - Parameter includesLoss: the peer has counted the loss or silence that is this search's next event.
    public mutating func receive(_ other: SearchProgress, includesLoss: Bool = false) {
        receiveDeliveries(includesLoss ? max(other.deliveries, 1) - 1 : other.deliveries)
        progress.hasTimedOut = progress.hasTimedOut || other.hasTimedOut
        progress.waited = max(progress.waited, other.waited)
        progress.isLastResort = other.isLastResort
        for agent in other.failedAgents { progress.recordFailure(of: agent, cause: other.cause) }
    }

    /// The only part of the progress that passes between a node and an agent.
    public mutating func receiveDeliveries(_ count: UInt8) {
        progress.deliveries = min(max(progress.deliveries, count + hedge.deliveriesOfCopies), Self.maxDeliveries)
    }

    /// Allows no further delivery, here or at the entry node.
    public mutating func forbidReplay() { progress.deliveries = Self.maxDeliveries }

    public mutating func upstreamDidOpen(isPeerSession: Bool) {
        guard case .opening(let attempt) = state else { return }
        state = .sent(attempt)
        hedge.deliveriesOfCopies = 0
        if isPeerSession { hasUsedPeerSession = true }
        if case .tunnel = attempt.candidate { hasUsedTunnel = true } else { hasUsedPeer = true }
    }

    /// This node cannot carry out `open` or `forward`.
    public mutating func couldNotOpen(_ error: ProxyError) {
        guard case .opening(let attempt) = state else { return assertionFailure("nothing was selected") }
        state = .failed(attempt, error)
        if Self.isFinal(error) || error == .noNode { localError = error }
    }

    /// This node cannot carry out `wait`.
    public mutating func queueIsFull() {
        progress.waited = .max
        stickyEnd = .distantPast
    }

    /// This attempt's failure says nothing about the peer: the connection was dead already, or led to the wrong loop.
    public mutating func connectionWasStale() {
        switch state {
        case .sent, .failed: state = .idle
        case .idle, .opening, .waiting: break
        }
    }

    public mutating func didSendEarlyBytes() { mayHaveDeliveredEarlyBytes = true }

    /// The upstream has confirmed that its service got no byte.
    public mutating func upstreamWroteNothing() { mayHaveDeliveredEarlyBytes = false }

    /// Returns the client's error, or nil if the search goes on.
    mutating func upstreamDidFail(_ error: ProxyError, replay: Replay) -> ProxyError? {
        let wasSeen = wasLost
        if error.retry == .idempotent {
            wasLost = true
            progress.deliveries = min(progress.deliveries + 1, Self.maxDeliveries)
        }
        if error.cause == .dialTimeout { progress.hasTimedOut = true }
        if upstreamError.map(Self.isFinal) != true || error.kind == .tooManyConnections { upstreamError = error }

        switch state {
        case .opening(let attempt), .sent(let attempt):
            state = .failed(attempt, error)
            if error == .lost, attempt.candidate == hedge.parked?.attempt?.candidate { hedge.parked?.takesCopy = false }
        case .idle, .failed, .waiting: break
        }

        // RFC 9110 9.2.2: a request that a service may have acted on is retried only if its method is idempotent.
        switch (error.retry, replay) {
        case (.always, .ifUnseen), (.always, .always), (.idempotent, .always):
            let isUsedUp = progress.deliveries >= Self.maxDeliveries || hedge.isWithSender
            return mayHaveDeliveredEarlyBytes || isUsedUp ? .lost : nil
        default: return wasSeen ? .lost : error
        }
    }

    /// Nothing was sent. Returns the client's error, or nil if the search goes on.
    mutating func dialDidFail(_ error: ProxyError) -> ProxyError? {
        // The service has stopped or is blocked, which has also broken a pooled connection. Only an idempotent request
        // gets here after such a loss, so the agent's refusal lets the node try another agent. It counts the delivery.
        if error.cause == .refused || error.cause == .dialTimeout { return error }
        return upstreamDidFail(error, replay: .ifUnseen)
    }

    /// The client's error if the search ends with this one. Once a service may have seen the request, it has to say so.
    func errorForClient(_ error: ProxyError) -> ProxyError {
        if wasLost { return .lost }
        let isTemporary = error == .overloaded || error == .restarting || error.kind == .tooManyConnections
        return isTemporary ? error : upstreamError ?? error
    }

    /// The reasons for which a candidate gets no retry. Every other failure is temporary.
    private static func isFinal(_ error: ProxyError) -> Bool {
        switch error.cause {
        // The service is down. If only since a moment, the status of its tunnel says that it restarts.
        case .refused, .unresolved, .noRoute, .dialTimeout, .declined, .noAuditLog: true
        case .untrusted, .tls, .speaksTLS, .sharesLogins, .noLocalPort, .noDescriptor, .specialAddress: true
        case .fairShare, .tenantLimit: true
        // A policy, a disabled listener, a limit, or an agent's refusal without a reason.
        case nil: error.source == .client || [ProxyError.overloaded, .peerOverloaded, .unreachable].contains(error)
        default: false
        }
    }
}

// MARK: Hedging

extension UpstreamSearch {
    public var hasParkedUpstream: Bool { hedge.parked != nil }

    /// Whether the search would go on after the loss of the current upstream.
    var mayDeliverAgain: Bool {
        progress.deliveries + 1 < Self.maxDeliveries && !hedge.isWithSender && !mayHaveDeliveredEarlyBytes
    }

    /// Returns the progress for the sender, which counts the current upstream as delivered.
    /// - Parameter isSilent: that upstream is unresponsive, so the sender makes all further deliveries.
    public mutating func makeReport(isSilent: Bool) -> SearchProgress {
        if isSilent { hedge.isWithSender = true }
        var report = progress
        report.deliveries = min(report.deliveries + 1, Self.maxDeliveries)
        return report
    }

    public mutating func receiveFromParkedUpstream(_ other: SearchProgress?) {
        guard let known = hedge.parked?.deliveries, let count = other?.deliveries, count > known else { return }
        hedge.parked?.deliveries = count
        progress.deliveries = min(progress.deliveries + count - known, Self.maxDeliveries)
    }

    /// Only the first unresponsive upstream is parked.
    mutating func upstreamDidFallSilent() {
        assert(mayDeliverAgain)
        let attempt: Attempt? = if case .sent(let attempt) = state { attempt } else { nil }
        _ = upstreamDidFail(.lost, replay: .always)
        guard hedge.parked == nil else { return }

        let deliveries = progress.deliveries - hedge.deliveriesOfCopies
        hedge.parked = .init(attempt: attempt, deliveries: deliveries, takesCopy: attempt?.candidate.isPeer == true)
    }

    /// The request continues with its parked upstream only, which counts again if it fails.
    mutating func returnToParkedUpstream() {
        guard let parked = hedge.parked.take() else { return assertionFailure("no upstream is parked") }
        assert(progress.deliveries >= parked.deliveries && parked.deliveries > 0)
        state = parked.attempt.map { .sent($0) } ?? .idle
        hedge.deliveriesOfCopies = progress.deliveries - parked.deliveries
        progress.deliveries -= 1
    }

    mutating func dropParkedUpstream() { hedge.parked = nil }
}

// MARK: The next action

extension UpstreamSearch {
    public mutating func nextAction(for query: UpstreamQuery, from source: some UpstreamSource, now: Deadline) -> Action
    {
        var isFirstAttempt = !hasFailed && progress.failedAgents.isEmpty && !progress.hasTimedOut
        switch state {
        case .idle: break
        case .opening(let attempt):
            if case .tunnel(let tunnel) = attempt.candidate { return .open(tunnel) }
        case .sent: assertionFailure("a request has one upstream at a time")
        case .failed: isFirstAttempt = false
        case .waiting(let since): charge(now - since, except: source.drainTime(for: query, inLast: now - since))
        }

        switch source.lookUp(query, isFirstAttempt: isFirstAttempt) {
        case .healthyTunnel(let tunnel):
            state = .opening(Attempt(candidate: .tunnel(tunnel), start: now))
            return .open(tunnel)
        case .candidates(let candidates): return decide(for: query, among: candidates, from: source, now: now)
        }
    }

    private mutating func decide(
        for query: UpstreamQuery, among candidates: UpstreamCandidates, from source: some UpstreamSource, now: Deadline
    ) -> Action {
        if case .failed(let attempt, let error) = state {
            record(attempt, error: error, for: query, among: candidates, now: now)
        }
        state = .idle

        let failures = failed.entries.count
        if failures > 0 {
            guard failures < Self.maxCandidates else { return .fail(.overloaded) }
            let mayRetry = timeLeft(for: query, among: candidates) > .zero
            if failed.refresh(from: candidates, mayRetry: mayRetry) { progress.forgetFailedAgents() }
        }

        repeat {
            // An agent that is known to fail this request is not worth a wait.
            let mayWait = failed.entries.count == failures
            if mayWait, let expected = expectation(for: query, among: candidates, now: now) {
                // A moment of packet loss may have failed the dial to the better candidate. Gossip does not show that.
                if expected.allowsRetries, failed.nextRetry <= now { continue }
                return wait(for: expected, now: now)
            }
            if let action = select(for: query, among: candidates, from: source, now: now) { return action }
        } while failed.readmitNextDue(now: now)
        return waitOrFail(for: query, among: candidates, from: source, now: now)
    }

    private func timeLeft(for query: UpstreamQuery, among candidates: UpstreamCandidates) -> TimeAmount {
        // A request waits at its entry node, which can try all others. But that node cannot send a streamed body again.
        let waitsHere = !query.isFromPeer || !query.isBuffered && searchesForSender
        return waitsHere && query.holder == nil ? candidates.queueTimeout - progress.waited : .zero
    }

    private func mayForward(_ query: UpstreamQuery) -> Bool {
        !query.isFromPeer || !query.trail.isEmpty && searchesForSender
    }

    /// A peer passes a streamed request on only once. Otherwise refusals would send it along every path of the cluster.
    /// A retry after an agent's refusal is not passed on at all: its body has not flowed, so the sender can search.
    private var searchesForSender: Bool { !hasUsedPeer && (!progress.isLastResort || progress.failedAgents.isEmpty) }

    private mutating func charge(_ time: TimeAmount, except free: TimeAmount = .zero) {
        progress.waited += time - free
        waitedHere += time
    }

    private mutating func record(
        _ attempt: Attempt, error: ProxyError, for query: UpstreamQuery, among candidates: UpstreamCandidates,
        now: Deadline
    ) {
        // It has the request already, so it gets no backoff and no retry. `excluded(for:)` skips it.
        if attempt.candidate == hedge.occupied { return failed.remove(attempt.candidate) }

        let status = candidates.status(of: attempt.candidate)
        let isOfService = error.source == .upstream && Self.isFinal(error)

        var outlook: FailedCandidates.Outlook = Self.isFinal(error) ? .final : .absent
        if error.cause == .restarting || isOfService && status?.isRestarting == true { outlook = .restarting }
        if outlook == .final, isOfService, query.holder == nil, let agent = status?.agent {
            progress.recordFailure(of: agent, cause: error.cause)
        }

        // A retry is a way of waiting. Otherwise two peers whose dials time out could take turns forever.
        if failed.includes(attempt.candidate) { charge(min(now - attempt.start, FailedCandidates.maxBackoff)) }
        let timeLeft = timeLeft(for: query, among: candidates)
        failed.record(attempt.candidate, outlook: outlook, status: status, timeLeft: timeLeft, now: now)
    }

    private var hasFailed: Bool { !failed.entries.isEmpty || hasParkedUpstream }

    private func excluded(for query: UpstreamQuery) -> [UpstreamCandidate] {
        let excluded = hasFailed ? failed.excluded + (hedge.occupied.map { [$0] } ?? []) : []
        guard avoidsTrail(of: query) else { return excluded }
        return excluded + query.trail.withUnsafeBytes(NodeTrail.nodes).map(UpstreamCandidate.peer)
    }

    private func avoidsTrail(of query: UpstreamQuery) -> Bool { !query.trail.isEmpty && waitedHere < Self.trailTimeout }

    /// Returns nil if every candidate is excluded.
    private mutating func select(
        for query: UpstreamQuery, among candidates: UpstreamCandidates, from source: some UpstreamSource, now: Deadline
    ) -> Action? {
        let hasTunnels = candidates.hasTunnels || query.holder != nil
        // The limit of a tenant applies to all of its tunnels on this node.
        while hasTunnels, localError?.cause != .tenantLimit || !failed.hasListed(.final) {
            if prefersPeer(for: query, among: candidates) {
                if mayForward(query) { break }
                // The sender's view is out of date. It tries the other node, and may come back.
                upstreamError = nil
                return .fail(.noUpstreams)
            }
            guard let tunnel = candidates.nextTunnel(for: query, excluding: excluded(for: query)) else { break }
            if query.holder == nil { source.countSelection(of: tunnel) }

            let attempt = Attempt(candidate: .tunnel(tunnel), start: now)
            guard let error = knownFailure(of: tunnel, among: candidates) else {
                state = .opening(attempt)
                return .open(tunnel)
            }
            localError = localError ?? error
            record(attempt, error: error, for: query, among: candidates, now: now)
        }

        guard mayForward(query), let peer = candidates.nextPeer(excluding: excluded(for: query)) else { return nil }
        let candidate = UpstreamCandidate.peer(peer.id)
        state = .opening(Attempt(candidate: candidate, start: now))
        progress.isLastResort =
            hasFailed
            && (failed.includes(candidate) || candidates.status(of: candidate)?.fitness ?? .healthy >= .standby)
        return .forward(peer)
    }

    /// What a dial through this tunnel would only repeat; nil if it is worth a try.
    private func knownFailure(of tunnel: TunnelID, among candidates: UpstreamCandidates) -> ProxyError? {
        guard let status = candidates.status(of: .tunnel(tunnel)) else { return nil }
        if progress.hasTimedOut, status.dialsTimeOut { return .dialTimeout }
        guard status.agent.map(progress.failedAgents.contains) == true else { return nil }

        // A cause that is not final would let the search try this tunnel again and again.
        let error = ProxyError(.unreachable, source: .upstream, retry: .always, cause: progress.cause ?? .declined)
        return Self.isFinal(error) ? error : .refusedByAgent
    }

    /// Whether a peer should get the request although this node has a tunnel for it.
    private func prefersPeer(for query: UpstreamQuery, among candidates: UpstreamCandidates) -> Bool {
        let excluded = excluded(for: query)
        guard query.holder == nil, let here = candidates.bestTunnel(excluding: excluded)?.rank,
            let there = candidates.rankOfPeers(excluding: excluded)
        else { return false }

        if query.isFromPeer {
            let canGoOn = query.isBuffered ? !progress.isLastResort : mayForward(query)
            if here.fitness == .unhealthy { return canGoOn && there.fitness != .unhealthy }
            guard canGoOn, !here.isSticky else { return false }
            return here.fitness.isStandby && there.fitness < .standby
        }
        guard there == here, !here.isSticky, candidates.balancesAcrossCluster else { return there < here }
        return candidates.isTurnOfPeers(excluding: excluded)
    }
}

// MARK: Waiting

extension UpstreamSearch {
    /// The one way to wait: until a deadline, while a better candidate than the present ones is expected.
    private mutating func wait(for expected: Expectation, now: Deadline) -> Action {
        // This node may not wait, so the entry node does.
        guard expected.deadline > now else { return .fail(.restarting) }
        if expected.isQueued { state = .waiting(since: now) }
        return .wait(until: expected.allowsRetries ? min(expected.deadline, failed.nextRetry) : expected.deadline)
    }

    /// Returns nil if the best candidate is as good as the request can expect, or if there is none.
    private mutating func expectation(for query: UpstreamQuery, among candidates: UpstreamCandidates, now: Deadline)
        -> Expectation?
    {
        func bestRank(includingPeers: Bool) -> UpstreamRank? {
            let here = candidates.bestTunnel(excluding: excluded(for: query))?.rank
            let there = includingPeers ? candidates.rankOfPeers(excluding: excluded(for: query)) : nil
            return here.map { min($0, there ?? $0) } ?? there
        }
        guard query.holder == nil else { return nil }

        // Another service would take a sticky client over for good. A peer passes no request on for its cookie.
        if !query.stickyAgents.isEmpty, let seen = candidates.stickyServiceLastSeen,
            upstreamError.map({ Self.isFinal($0) || $0.cause == .restarting }) != true,
            bestRank(includingPeers: !query.isFromPeer)?.isSticky == false
        {
            let end = stickyEnd ?? seen + min(FailoverTiming.stickyWait, candidates.queueTimeout)
            stickyEnd = end
            if now < end { return Expectation(deadline: end, isQueued: false, allowsRetries: !wasLost) }
        }

        // A standby has just returned from an outage that the primary may have shared.
        guard candidates.expectsPrimary, progress.waited < candidates.queueTimeout, !failed.hasListed(.final) else {
            return nil
        }
        while failed.readmitNextDue(now: now) {}
        guard let best = bestRank(includingPeers: mayForward(query)), best.fitness.isStandby, !best.isSticky else {
            return nil
        }
        let time = timeLeft(for: query, among: candidates)
        // The entry node cannot send a streamed body again.
        return time > .zero || query.isBuffered ? Expectation(deadline: now + limit(time, for: query)) : nil
    }

    /// A wait ends when the nodes that the request has passed become candidates again.
    private func limit(_ time: TimeAmount, for query: UpstreamQuery) -> TimeAmount {
        avoidsTrail(of: query) ? min(time, Self.trailTimeout - waitedHere) : time
    }

    private mutating func waitOrFail(
        for query: UpstreamQuery, among candidates: UpstreamCandidates, from source: some UpstreamSource, now: Deadline
    ) -> Action {
        let mismatch = failed.includesTunnel || query.holder != nil ? nil : candidates.protocolMismatch
        var time = timeLeft(for: query, among: candidates)

        // A candidate that is still listed has an agent that the request has not reached.
        if time > .zero, !failed.hasListed(.restarting), !failed.hasListed(.absent) {
            let isFinal = mismatch != nil || failed.hasListed(.final)
            time = isFinal ? .zero : min(time, source.reconnectWindow(for: query))
        }

        guard time > .zero else {
            if failed.hasListed(.restarting) { return .fail(.restarting) }
            // Without a cause, the entry node could not tell an agent's refusal from a lost tunnel.
            if query.isFromPeer, upstreamError == .unreachable { upstreamError = .refusedByAgent }
            let peers = excluded(for: query).compactMap { if case .peer(let id) = $0 { id } else { nil } }
            return .fail(mismatch ?? localError ?? source.absenceError(for: query, excluding: peers))
        }

        stickyEnd = .distantPast
        return wait(for: Expectation(deadline: now + limit(time, for: query)), now: now)
    }
}
