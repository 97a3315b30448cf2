// SPDX-License-Identifier: MIT
// Decides how a server node drains before it stops, based on the remaining connections and the time. A plain value
// without clock or sockets; PikoControl calls it repeatedly and carries out the returned steps.
//
// A node keeps serving while it waits for the work that began before the signal, unless other nodes serve its clients.

/// The remaining connections and tunnels of a draining node.
public struct DrainCounts: Equatable, Sendable {
    /// Number of clients so far that sent a request. Clients that only connect, such as the health check of a load
    /// balancer, do not count.
    public var arrivals: UInt64 = 0
    /// Number of client connections: idle, with a request, upgraded (such as WebSockets), and TCP.
    public var clients = 0
    /// Number of those that are between requests. They close by themselves soon.
    public var idle = 0
    /// Number of requests and connections that began before the signal, and that an end would break.
    public var earlier = 0
    /// Number of later requests, without upgrades and event streams.
    public var laterRequests = 0
    /// Number of tunnels that are still selected because their agents have not moved yet.
    public var listed = 0
    /// Number of those tunnels whose agents looked for another node but reached this one again, at least
    /// `DrainPlan.refusals` times.
    public var stuck = 0
    /// Number of tunnels that are still open.
    public var tunnels = 0
    /// Number of other active nodes.
    public var otherNodes = 0
    /// Whether a second signal asked the node to stop at once.
    public var isUrged = false
    /// Whether the other nodes know that this node leaves.
    public var hasLeft = false

    public init() {}
}

/// One step of draining.
public enum DrainStep: Equatable, Sendable {
    /// Report the node as not ready, refuse new tunnels, ask agents to move, and add `Connection: close` to responses.
    case drain
    /// Stop selecting the tunnels of agents that cannot be asked to move, and close each one after its last stream.
    /// Only if other nodes can take them.
    case retireOriginals
    /// Close the proxy port and the upstream port.
    case stopListening
    /// Tell the other nodes that this node leaves.
    case leave
    /// Close all tunnels and remaining connections. The last step.
    case end
}

/// The order and timing of the drain steps. Everything ends within the grace period.
public struct DrainPlan: Sendable {
    private enum Phase { case serving, listening, finishing, leaving, over }

    /// How long before its end a process stops accepting clients. Later work has this long to finish.
    public static let closing: TimeAmount = .seconds(1)
    /// The ports stay open until no new client has arrived for this long.
    public static let quiet: TimeAmount = .seconds(1)
    /// How long agents have to move. After that, they are assumed not to find another node.
    public static let moves: TimeAmount = .seconds(10)
    /// An agent that reached this node again this many times has no other address. This applies only after `noticed`,
    /// when load balancers had time to notice that the node is draining.
    public static let refusals = 8
    public static let noticed: TimeAmount = .seconds(3)
    /// This node tells this many others, which spread the news.
    public static let toldNodes = 3
    /// Time for the news to spread.
    public static let spreading: TimeAmount = .milliseconds(400)

    private let grace: TimeAmount
    private let began: Deadline
    private var phase = Phase.serving
    private var drainedAt: Deadline = .distantPast
    private var closedAt: Deadline = .distantPast
    private var arrivals: UInt64
    private var lastArrival: Deadline
    private var hasRetired = false
    private var toldOthers: Deadline?

    /// - Parameter grace: the time within which the last step is returned.
    public init(grace: TimeAmount, now: Deadline, arrivals: UInt64) {
        self.grace = grace
        began = now
        self.arrivals = arrivals
        lastArrival = now
    }

    /// Returns the steps that are due, in order. Call it again after any step, at least every 50 ms, and whenever a
    /// connection or tunnel has closed, until it returns `.end`.
    public mutating func look(at counts: DrainCounts, now: Deadline) -> [DrainStep] {
        guard phase != .over else { return [] }
        let age = now - began
        var steps: [DrainStep] = []
        if counts.isUrged || age >= grace { return end(counts, now, steps) }
        if phase == .serving { serve(counts, now, age, &steps) }
        if phase == .listening {
            listen(counts, now, age, &steps)
            // Closing the ports accepts their last clients, which these counts lack.
            return steps
        }
        if phase == .finishing, isFinished(counts, now) && !awaitsMoves(counts, age) || age >= grace - closing {
            depart(counts, now, &steps)
        }
        if phase == .leaving, isFinished(counts, now), hasParted(counts, now) { return end(counts, now, steps) }
        return steps
    }

    private var quiet: TimeAmount { min(Self.quiet, grace / 2) }
    /// Also the time for telling the other nodes.
    private var closing: TimeAmount { min(Self.closing, grace / 4) }

    /// A single server has no replacement, so nothing changes for its clients and agents while it waits.
    private mutating func serve(_ counts: DrainCounts, _ now: Deadline, _ age: TimeAmount, _ steps: inout [DrainStep]) {
        guard counts.otherNodes > 0 || counts.earlier == 0 || age >= grace - closing - quiet else { return }
        phase = .listening
        drainedAt = now
        steps.append(.drain)
    }

    private mutating func listen(_ counts: DrainCounts, _ now: Deadline, _ age: TimeAmount, _ steps: inout [DrainStep])
    {
        if counts.arrivals != arrivals {
            arrivals = counts.arrivals
            lastArrival = now
        }
        let isAlone = counts.otherNodes == 0
        let isEmpty = isAlone && counts.clients == 0 && counts.tunnels == 0
        let isLast = age >= grace - closing
        guard isEmpty || isLast || now - drainedAt >= quiet else { return }
        if !hasRetired, !isAlone {
            hasRetired = true
            steps.append(.retireOriginals)
        }
        // Only this node can serve the clients of agents that have not moved.
        let isNeeded = counts.earlier > 0 && (isAlone || counts.listed > 0)
        let isReplaced = now - lastArrival >= quiet && !awaitsMoves(counts, age) || age >= grace / 2
        guard isLast || !isNeeded && (isAlone || isReplaced) else { return }
        phase = .finishing
        closedAt = now
        steps.append(.stopListening)
    }

    /// Whether to wait for agents to move. Other nodes forward requests here as long as a tunnel is listed. Without
    /// other nodes, the agents cannot move.
    private func awaitsMoves(_ counts: DrainCounts, _ age: TimeAmount) -> Bool {
        let movable = counts.listed - (age >= Self.noticed ? counts.stuck : 0)
        return counts.otherNodes > 0 && movable > 0 && age < min(Self.moves, grace / 2)
    }

    /// A cluster node also finishes the requests that a load balancer sent before it noticed the stop. No client waits
    /// for that, because other nodes serve.
    private func isFinished(_ counts: DrainCounts, _ now: Deadline) -> Bool {
        if counts.clients == 0 { return true }
        let awaited = counts.earlier + (counts.otherNodes > 0 ? counts.laterRequests : 0)
        return awaited == 0 && counts.clients > counts.idle && now - closedAt >= closing
    }

    private mutating func depart(_ counts: DrainCounts, _ now: Deadline, _ steps: inout [DrainStep]) {
        phase = .leaving
        toldOthers = now
        if counts.otherNodes > 0 { steps.append(.leave) }
    }

    private func hasParted(_ counts: DrainCounts, _ now: Deadline) -> Bool {
        let passed = now - (toldOthers ?? now)
        if counts.otherNodes == 0 || passed >= closing { return true }
        return counts.hasLeft && (counts.otherNodes <= Self.toldNodes || passed >= Self.spreading)
    }

    /// Ends the drain at once, with all steps that are still missing.
    private mutating func end(_ counts: DrainCounts, _ now: Deadline, _ before: [DrainStep]) -> [DrainStep] {
        var steps = before
        if phase == .serving { steps.append(.drain) }
        if phase == .serving || phase == .listening { steps.append(.stopListening) }
        if toldOthers == nil, counts.otherNodes > 0 { steps.append(.leave) }
        phase = .over
        steps.append(.end)
        return steps
    }
}
