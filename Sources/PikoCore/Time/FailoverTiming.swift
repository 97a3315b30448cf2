// SPDX-License-Identifier: MIT
// The durations of a failover that depend on each other. Agents and nodes of other releases rely on them, too.

public enum FailoverTiming {
    /// A process or a path that pauses for this long must lose no work.
    static let harmlessPause: TimeAmount = .seconds(3)
    /// Time until all nodes have usually learned of a change by gossip.
    public static let gossipSpread: TimeAmount = .seconds(1)
    /// The same on a busy cluster.
    public static let maxGossipDelay: TimeAmount = .seconds(3)

    /// The maximum delay between the dials of an agent that has no tunnel, and is in use or has sessions to resume.
    public static let maxRedialDelay: TimeAmount = .seconds(2)
    /// How long requests wait for the primary after a standby has returned.
    static let standbyHold: TimeAmount = .seconds(3)
    /// How long a client waits for its sticky agent, which may be restarting.
    static let stickyWait: TimeAmount = .seconds(3)

    /// An agent whose connection has closed counts as exited after these three: the delay before peers are asked, the
    /// time between two steps of the search, and the time in which no node sees the agent.
    public static let exitSearchDelay: TimeAmount = .seconds(1)
    public static let exitSearchInterval: TimeAmount = .milliseconds(250)
    public static let exitTimeout: TimeAmount = .milliseconds(3800)

    /// How long a peer may leave a probe unanswered before its open work ends. It may only have paused.
    public static let maxPeerSilence: TimeAmount = .seconds(5)
    /// What is left of that when gossip reports the peer as unreachable, after 2 s.
    public static let refutationTime: TimeAmount = .seconds(3)

    /// How long a session hears nothing until it pings. A ping shows the other end that its sender is alive, so the
    /// server usually sends them. A client pings this often for one interval after its last stream, and then rarely.
    public static let serverPingInterval: TimeAmount = .milliseconds(2400)
    public static let clientPingInterval: TimeAmount = .milliseconds(2800)
    public static let pingTimeout: TimeAmount = .seconds(2)
    /// How long a session that has lost its connection waits for a new one.
    public static let cutTimeout: TimeAmount = .seconds(10)

    public static func assertInequalities() {
        assert(serverPingInterval < clientPingInterval, "one end's pings are enough")
        assert(clientPingInterval + pingTimeout <= maxPeerSilence, "both ends notice a dead peer in time")
        assert(cutTimeout > clientPingInterval + pingTimeout + maxRedialDelay, "a server waits for its client")
        assert(standbyHold >= maxRedialDelay + gossipSpread, "all nodes learn of the primary during the hold")
        assert(stickyWait >= maxRedialDelay + gossipSpread, "a sticky client finds its agent after a redial")
        assert(
            max(standbyHold, stickyWait) < TimeAmount(ProxyConfiguration().queueTimeout),
            "the default queue timeout ends neither wait")
        assert(
            exitSearchDelay + exitSearchInterval + exitTimeout >= harmlessPause + maxRedialDelay,
            "an agent that has paused redials before it counts as exited")
        assert(exitTimeout > maxGossipDelay, "a peer's sighting of the agent arrives before the verdict")
        assert(maxPeerSilence > harmlessPause + gossipSpread, "a peer that has paused refutes its suspicion in time")
        assert(refutationTime < maxPeerSilence && gossipSpread <= maxGossipDelay, "a part is shorter than the whole")
    }
}
