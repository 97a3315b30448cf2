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

    private struct Attempt: Sendable {
        let candidate: UpstreamCandidate
        let start: Deadline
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
    private static let trailTimeout: TimeAmount = .seconds(1)

    private var state: State = .idle
    private var failed = FailedCandidates()
    public private(set) var progress = SearchProgress()
    /// How long the request has waited on this node.
    private var waitedHere: TimeAmount = .zero
    /// Until when the client waits for its sticky agent; nil before that wait.
    private var stickyEnd: Deadline?
    /// The attempt that stays open beside the current one.
    private var silent: Attempt?
    /// The most informative error of an upstream, and why this node last refused to use one of its tunnels.
    private var upstreamError: ProxyError?
    private var localError: ProxyError?
    /// An upstream of this hop was lost after a service may have seen the request.
    private var wasLost: Bool = false
    /// The sender has got a report of a silent upstream, so it makes any further delivery.
    private var hasReportedSilence: Bool = false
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
    public mutating func receiveDeliveries(_ count: UInt8) { progress.deliveries = max(progress.deliveries, count) }

    /// Allows no further delivery, here or at the entry node.
    public mutating func forbidReplay() { progress.deliveries = Self.maxDeliveries }

    public mutating func didReportSilence() { hasReportedSilence = true }

    public mutating func upstreamDidOpen(isPeerSession: Bool) {
        guard case .opening(let attempt) = state else { return }
        state = .sent(attempt)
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
        case .opening(let attempt), .sent(let attempt): state = .failed(attempt, error)
        case .idle, .failed, .waiting: break
        }

        // RFC 9110 9.2.2: a request that a service may have acted on is retried only if its method is idempotent.
        switch (error.retry, replay) {
        case (.always, .ifUnseen), (.always, .always), (.idempotent, .always):
            let isUsedUp = progress.deliveries >= Self.maxDeliveries || hasReportedSilence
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

    /// Whether the search would go on after the loss of the current upstream.
    var mayDeliverAgain: Bool {
        progress.deliveries + 1 < Self.maxDeliveries && !hasReportedSilence && !mayHaveDeliveredEarlyBytes
    }

    /// Returns whether the request is sent elsewhere, too. Only the first silent upstream stays open.
    mutating func upstreamDidFallSilent() -> Bool {
        guard mayDeliverAgain else { return false }
        if silent == nil, case .sent(let attempt) = state { silent = attempt }
        return upstreamDidFail(.lost, replay: .always) == nil
    }

    /// The request continues with its silent upstream only.
    mutating func returnToSilentUpstream() {
        state = silent.map { .sent($0) } ?? .idle
        silentUpstreamDidClose()
    }

    mutating func silentUpstreamDidClose() {
        silent = nil
        failed.vacate()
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

// MARK: The next action

extension UpstreamSearch {
    public mutating func nextAction(
        for query: UpstreamQuery, among candidates: some UpstreamCandidates, now: Deadline
    ) -> Action {
        switch state {
        case .idle: break
        case .opening(let attempt):
            if case .tunnel(let tunnel) = attempt.candidate { return .open(tunnel) }
        case .sent: assertionFailure("a request has one upstream at a time")
        case .failed(let attempt, let error): record(attempt, error: error, for: query, among: candidates, now: now)
        case .waiting(let since): charge(now - since, except: candidates.drainTime(for: query, inLast: now - since))
        }
        state = .idle

        if !failed.entries.isEmpty {
            guard failed.entries.count < Self.maxCandidates else { return .fail(.overloaded) }
            let mayRetry = timeLeft(for: query, among: candidates) > .zero
            if failed.refresh(for: query, among: candidates, mayRetry: mayRetry) { progress.forgetFailedAgents() }
        }
        if let action = awaitPreferredAgent(for: query, among: candidates, now: now) { return action }

        let failures = failed.entries.count
        repeat {
            guard let action = select(for: query, among: candidates, now: now) else { continue }
            // An agent that is known to fail this request is not worth a wait.
            if failed.entries.count > failures { return action }
            // Another loop may have removed the preferred agent's tunnel since the first check.
            return awaitPreferredAgent(for: query, among: candidates, now: now) ?? action
        } while failed.readmitNextDue(now: now)
        return waitOrFail(for: query, among: candidates, now: now)
    }

    /// Returns nil unless the request waits for its sticky agent or for a primary.
    private mutating func awaitPreferredAgent(
        for query: UpstreamQuery, among candidates: some UpstreamCandidates, now: Deadline
    ) -> Action? {
        if !query.stickyAgents.isEmpty, let end = stickyWait(for: query, among: candidates, now: now) {
            state = .idle
            return .wait(until: end)
        }
        guard candidates.hasReturningStandby(for: query) else { return nil }
        return awaitPrimary(for: query, among: candidates, now: now)
    }

    private func timeLeft(for query: UpstreamQuery, among candidates: some UpstreamCandidates) -> TimeAmount {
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
        _ attempt: Attempt, error: ProxyError, for query: UpstreamQuery, among candidates: some UpstreamCandidates,
        now: Deadline
    ) {
        let status = attempt.candidate.status(for: query, among: candidates)
        let isOfService = error.source == .upstream && Self.isFinal(error)

        var outlook: FailedCandidates.Outlook = Self.isFinal(error) ? .final : .absent
        if error.cause == .restarting || isOfService && status?.isRestarting == true { outlook = .restarting }
        if let silent, attempt.candidate == silent.candidate {
            // A peer gets one more copy, because only the first one's connection may be dead.
            let isSecondCopy = error == .lost && attempt.start != silent.start
            if case .tunnel = attempt.candidate { outlook = .occupied } else if isSecondCopy { outlook = .occupied }
        }
        if outlook == .final, isOfService, query.holder == nil, let agent = status?.agent {
            progress.recordFailure(of: agent, cause: error.cause)
        }

        // A retry is a way of waiting. Otherwise two peers whose dials time out could take turns forever.
        if failed.includes(attempt.candidate) { charge(min(now - attempt.start, FailedCandidates.maxBackoff)) }
        let timeLeft = timeLeft(for: query, among: candidates)
        failed.record(attempt.candidate, outlook: outlook, status: status, timeLeft: timeLeft, now: now)
    }

    private var excludedTunnels: [TunnelID] { failed.entries.isEmpty ? [] : failed.excludedTunnels }

    private func excludedPeers(for query: UpstreamQuery) -> [String] {
        let peers = failed.entries.isEmpty ? [] : failed.excludedPeers
        return avoidsTrail(of: query) ? peers + query.trail.withUnsafeBytes(NodeTrail.nodes) : peers
    }

    private func avoidsTrail(of query: UpstreamQuery) -> Bool { !query.trail.isEmpty && waitedHere < Self.trailTimeout }

    /// Returns nil if every candidate is excluded.
    private mutating func select(
        for query: UpstreamQuery, among candidates: some UpstreamCandidates, now: Deadline
    ) -> Action? {
        // The limit of a tenant applies to all of its tunnels on this node.
        while localError?.cause != .tenantLimit || !failed.hasListed(.final) {
            let balances = candidates.balancesAcrossCluster
            if let action = yieldToPeer(for: query, among: candidates, balances: balances, now: now) { return action }
            guard let tunnel = candidates.selectTunnel(for: query, excluding: excludedTunnels) else { break }
            // Another loop may have removed the best tunnel since the comparison.
            if let action = yieldToPeer(for: query, among: candidates, balances: false, now: now) { return action }

            let attempt = Attempt(candidate: .tunnel(tunnel), start: now)
            guard let error = knownFailure(of: tunnel, among: candidates) else {
                state = .opening(attempt)
                return .open(tunnel)
            }
            localError = localError ?? error
            record(attempt, error: error, for: query, among: candidates, now: now)
        }
        return mayForward(query) ? selectPeer(for: query, among: candidates, now: now) : nil
    }

    /// What a dial through this tunnel would only repeat; nil if it is worth a try.
    private func knownFailure(of tunnel: TunnelID, among candidates: some UpstreamCandidates) -> ProxyError? {
        guard progress.hasTimedOut || !progress.failedAgents.isEmpty, let status = candidates.status(ofTunnel: tunnel)
        else { return nil }
        if progress.hasTimedOut, status.dialsTimeOut { return .dialTimeout }
        guard status.agent.map(progress.failedAgents.contains) == true else { return nil }

        // A cause that is not final would let the search try this tunnel again and again.
        let error = ProxyError(.unreachable, source: .upstream, retry: .always, cause: progress.cause ?? .declined)
        return Self.isFinal(error) ? error : .refusedByAgent
    }

    private mutating func selectPeer(
        for query: UpstreamQuery, among candidates: some UpstreamCandidates, now: Deadline
    ) -> Action? {
        guard let peer = candidates.selectPeer(for: query, excluding: excludedPeers(for: query)) else { return nil }
        state = .opening(Attempt(candidate: .peer(peer.id), start: now))
        progress.isLastResort =
            !failed.entries.isEmpty
            && (failed.includes(.peer(peer.id))
                || candidates.status(ofPeer: peer.id, for: query)?.fitness ?? .healthy >= .standby)
        return .forward(peer)
    }

    private mutating func yieldToPeer(
        for query: UpstreamQuery, among candidates: some UpstreamCandidates, balances: Bool, now: Deadline
    ) -> Action? {
        guard prefersPeer(for: query, among: candidates, balances: balances) else { return nil }
        guard mayForward(query) else {
            // The sender's view is out of date. It tries the other node, and may come back.
            upstreamError = nil
            return .fail(.noUpstreams)
        }
        return selectPeer(for: query, among: candidates, now: now)
    }

    /// Whether a peer should get the request although this node has a tunnel for it.
    /// - Parameter balances: a peer of equal rank gets its share.
    private func prefersPeer(
        for query: UpstreamQuery, among candidates: some UpstreamCandidates, balances: Bool
    ) -> Bool {
        let isChoosy = !query.isFromPeer && (balances || !query.stickyAgents.isEmpty)
        guard isChoosy || candidates.hasUnfitTunnels, query.holder == nil,
            let here = candidates.rankOfTunnels(for: query, excluding: excludedTunnels),
            isChoosy || here.fitness != .healthy,
            let there = candidates.rankOfPeers(for: query, excluding: excludedPeers(for: query))
        else { return false }

        if query.isFromPeer {
            let canGoOn = query.isBuffered ? !progress.isLastResort : mayForward(query)
            if here.fitness == .unhealthy { return canGoOn && there.fitness != .unhealthy }
            guard canGoOn, !here.isSticky else { return false }
            // Older nodes rank a stopping agent above a standby.
            if here.fitness == .stopping { return query.isBuffered && there.fitness.isStandby && there < here }
            return here.fitness.isStandby && there.fitness < .standby
        }
        guard there == here, !here.isSticky, balances else { return there < here }
        return candidates.isTurnOfPeers(for: query, excluding: excludedTunnels, and: excludedPeers(for: query))
    }

    /// A standby has just returned from an outage that the primary may have shared, so a request that only a standby
    /// could take waits for the primary. Returns nil if it goes on, which it does at the end of the queue timeout.
    private mutating func awaitPrimary(
        for query: UpstreamQuery, among candidates: some UpstreamCandidates, now: Deadline
    ) -> Action? {
        guard query.holder == nil, progress.waited < candidates.queueTimeout, !failed.hasListed(.final) else {
            return nil
        }

        while failed.readmitNextDue(now: now) {}
        let here = candidates.rankOfTunnels(for: query, excluding: excludedTunnels)
        let there = mayForward(query) ? candidates.rankOfPeers(for: query, excluding: excludedPeers(for: query)) : nil
        guard let best = [here, there].compactMap(\.self).min(), best.fitness.isStandby, !best.isSticky else {
            return nil
        }

        var time = timeLeft(for: query, among: candidates)
        // The entry node waits instead, unless it cannot send the body again.
        guard time > .zero else { return query.isBuffered ? .fail(.restarting) : nil }
        if avoidsTrail(of: query) { time = min(time, Self.trailTimeout - waitedHere) }
        state = .waiting(since: now)
        return .wait(until: min(now + time, failed.nextRetry))
    }

    /// Another service would take a sticky client over for good, so the client waits a moment for its own.
    private mutating func stickyWait(
        for query: UpstreamQuery, among candidates: some UpstreamCandidates, now: Deadline
    ) -> Deadline? {
        let hasReachedAgent = upstreamError.map { Self.isFinal($0) || $0.cause == .restarting } ?? false
        guard query.holder == nil, !hasReachedAgent, now < stickyEnd ?? .distantFuture else { return nil }

        let here = candidates.rankOfTunnels(for: query, excluding: excludedTunnels)
        if here?.isSticky == true { return nil }
        let there = query.isFromPeer ? nil : candidates.rankOfPeers(for: query, excluding: excludedPeers(for: query))
        guard here != nil || there != nil, there?.isSticky != true,
            let seen = candidates.stickyServiceLastSeen(for: query)
        else { return nil }

        let end = stickyEnd ?? seen + min(RecentlyLostStickyAgents.maxWait, candidates.queueTimeout)
        stickyEnd = end
        guard now < end else { return nil }
        guard !wasLost else { return end }

        // A moment of packet loss may have failed the dial to the agent's node, which gossip does not show.
        if failed.readmitNextDue(now: now) { return stickyWait(for: query, among: candidates, now: now) }
        return min(end, failed.nextRetry)
    }

    private mutating func waitOrFail(
        for query: UpstreamQuery, among candidates: some UpstreamCandidates, now: Deadline
    ) -> Action {
        let mismatch = failed.includesTunnel ? nil : candidates.protocolMismatch(for: query)
        var time = timeLeft(for: query, among: candidates)

        // A candidate that is still listed has an agent that the request has not reached.
        if time > .zero, !failed.hasListed(.restarting), !failed.hasListed(.absent) {
            let isFinal = mismatch != nil || failed.hasListed(.final)
            time = isFinal ? .zero : min(time, candidates.reconnectWindow(for: query))
        }

        guard time > .zero else {
            if failed.hasListed(.restarting) { return .fail(.restarting) }
            // Without a cause, the entry node could not tell an agent's refusal from a lost tunnel.
            if query.isFromPeer, upstreamError == .unreachable { upstreamError = .refusedByAgent }
            return .fail(
                mismatch ?? localError ?? candidates.absenceError(for: query, excluding: excludedPeers(for: query)))
        }

        if avoidsTrail(of: query) { time = min(time, Self.trailTimeout - waitedHere) }
        state = .waiting(since: now)
        stickyEnd = .distantPast
        return .wait(until: min(now + time, failed.nextRetry))
    }
}
