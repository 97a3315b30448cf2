// SPDX-License-Identifier: MIT
// Decides when an agent dials and which tunnels it closes. It keeps tunnels to as many different nodes as configured,
// if the cluster has that many. It retries lost tunnels forever, and replaces a tunnel before closing it when the node
// asks for that (docs/development/architecture.md, "Tunnels"). A value: events in, directives out; the
// caller passes in the time and the randomness. No sockets.

import PikoCore

/// The plan for the tunnels of one listener. Pass in every event in order, and carry out the returned directives in
/// order.
///
/// There is at most one dial and one timer at a time.
struct TunnelPlan: Sendable {
    enum Event: Equatable {
        case started
        /// The dial opened a tunnel, which is identified by this number from now on.
        case connected(UInt32, AnsweringNode)
        /// The dial was refused because the load balancer chose a node that already has a tunnel of this listener.
        case alreadyConnected(AnsweringNode)
        case failed
        case tunnel(UInt32, TunnelStateMachine.Event)
        /// The tunnel has closed, for any reason.
        case ended(UInt32)
        /// Another listener of the agent has a new connection that this one can use, too.
        case nodeFound
        /// The timer has fired.
        case due
    }

    enum Directive: Equatable {
        case dial
        /// Start the timer with this delay, replacing an earlier one; send `due` when it fires.
        case wait(TimeAmount)
        /// Stop the timer.
        case rest
        /// Drain the tunnel after a delay: other nodes use it until they have learned of its replacement.
        case release(UInt32)
    }

    private enum Need { case none, tunnel, look }

    /// Maximum retry delay while no tunnel is serving and a node has recently asked to move a tunnel. The load balancer
    /// may still send a few dials to the leaving node, so retries are fast.
    static let hurryCeiling: TimeAmount = .milliseconds(500)
    static let hurry: TimeAmount = .seconds(10)
    /// Maximum retry delay while the only node of the cluster is shutting down: no other node can accept the tunnel.
    static let loneCeiling: TimeAmount = .seconds(4)
    /// For this long without a tunnel, an agent that is in use redials within `FailoverTiming.maxRedialDelay`.
    static let inUseHurry: TimeAmount = .seconds(30)
    /// While another tunnel is serving, the maximum retry delay is at least this long: there is no hurry, and thousands
    /// of agents may have lost a tunnel at the same moment.
    static let calmCeiling: TimeAmount = .seconds(1)
    /// Retry delays after a dial reached a node that already has a tunnel. Load balancers rotate, so the next dial may
    /// reach another node. After `rotations` such dials in a row, the load balancer may be sticky, or its other nodes
    /// may be down. So the delay grows by half with each further dial, up to `stickyCeiling`.
    static let rotationFloor: TimeAmount = .milliseconds(500)
    static let rotationCeiling: TimeAmount = .seconds(4)
    static let rotations = 30
    /// So many of these dials in a row are reported. With two nodes, chance does that once in 65,536 times.
    static let reportedRotations = 16
    static let stickyCeiling: TimeAmount = .minutes(30)
    /// Delays between dials that check whether the cluster has grown. Each dial costs some kilobytes, which matters to
    /// agents on a mobile plan.
    static let firstLook: TimeAmount = .seconds(15)
    static let longestLook: TimeAmount = .minutes(30)
    /// The backoff is reset only if a tunnel has lived this long.
    static let provenAfter: TimeAmount = .seconds(1)
    /// A new tunnel can replace another one after serving this long, because the other nodes learn of it by gossip.
    static let settledAfter: TimeAmount = FailoverTiming.gossipSpread
    /// If a node is shutting down and another tunnel is serving, the node's tunnel is closed after this time even
    /// without a replacement.
    static let replacedWithin: TimeAmount = .seconds(3)

    /// Whether TCP connections of this listener wait for their forwards.
    var isMissed = false
    var isInUse = false
    private var lastServed: Deadline = .distantPast
    private let wanted: Int
    private var tunnels: [TunnelStateMachine] = []
    /// The size of the cluster, as reported by the last node that answered.
    private var nodes = 1
    private var backoff = Backoff()
    private var rotated = 0
    private var looks = Backoff(from: TunnelPlan.firstLook, to: TunnelPlan.longestLook)
    private var hurriesUntil: Deadline = .distantPast
    private var isDialling = false
    private var dialAt: Deadline?
    /// When the next tunnel may be closed by time alone; nil if no tunnel is waiting for that.
    private var settlesAt: Deadline?
    /// When the timer fires; nil if it is stopped.
    private var armedAt: Deadline?

    /// - Parameter wanted: the number of tunnels to different nodes, at least 1.
    init(wanted: Int) {
        FailoverTiming.assertInequalities()
        self.wanted = max(wanted, 1)
    }

    /// Returns the directives that follow from an event.
    /// - Parameter random: 0 to 1.
    mutating func handle(_ event: Event, now: Deadline, random: Double) -> [Directive] {
        if servingCount > 0 { lastServed = now }
        switch event {
        case .started: dialAt = now
        case .due: armedAt = nil
        case .nodeFound: if need != .none { dialAt = now }
        case .connected(let number, let node): connected(number, to: node, now)
        case .alreadyConnected(let node):
            isDialling = false
            if node.nodes > nodes { rotated = 0 }
            nodes = node.nodes
        case .failed: isDialling = false
        case .tunnel(let number, let event): guard record(event, of: number, now: now) else { return [] }
        case .ended(let number): ended(number, now)
        }
        var directives = releases(now)
        switch event {
        case .started, .due, .nodeFound: directives += dial(now)
        default: chooseDial(after: event, now, random)
        }
        return directives + arm(now)
    }

    /// The nodes that have a tunnel in any state. Each dial sends this list, so that these nodes refuse a second
    /// tunnel. Nodes with a silent tunnel are left out: the tunnel may be dead and need a replacement.
    var connectedNodes: [String] { tunnels.compactMap { $0.wasSilent ? nil : $0.node } }

    /// The nodes with a tunnel that was not released. Only these cannot get another one.
    var occupiedNodes: [String] { tunnels.filter { $0.isServing || $0.isLeaving && !$0.wasSilent }.compactMap(\.node) }

    /// The number of tunnels that serve and are not about to be closed.
    var servingCount: Int { tunnels.count(where: \.isServing) }

    subscript(number: UInt32) -> TunnelStateMachine? { tunnels.first { $0.number == number } }

    /// Whether the listener depends on one node, although it wants more and the cluster has more.
    var reach: TunnelNotice {
        rotated >= Self.reportedRotations && servingCount == 1 && goal > 1 ? .oneNodeOnly : .enoughNodes
    }

    private var leavingCount: Int { tunnels.count(where: \.isLeaving) }

    // MARK: What an event changes

    private mutating func connected(_ number: UInt32, to node: AnsweringNode, _ now: Deadline) {
        isDialling = false
        for (index, former) in tunnels.enumerated() where node.id != nil && former.node == node.id {
            tunnels[index].nodeDidAcceptDial()
            if former.isServing, !tunnels[index].isServing { prove(former, now) }
        }

        tunnels.append(TunnelStateMachine(number: number, node: node.id, since: now))
        if node.id != nil { nodes = node.nodes }
        rotated = 0
        looks.reset()
    }

    /// Passes an event to one tunnel, and returns whether the plan has to decide again. A listener that stops calls
    /// only this.
    @discardableResult
    mutating func record(_ event: TunnelStateMachine.Event, of number: UInt32, now: Deadline) -> Bool {
        guard let index = tunnels.firstIndex(where: { $0.number == number }) else { return false }
        let wasServing = tunnels[index].isServing
        let isNeeded = servingCount < goal
        guard tunnels[index].handle(event, isNeeded: isNeeded, now: now) else { return false }

        if wasServing, !tunnels[index].isServing { prove(tunnels[index], now) }
        if wasServing, case .toldToGo = event { hurriesUntil = now + Self.hurry }
        return true
    }

    private mutating func ended(_ number: UInt32, _ now: Deadline) {
        guard let index = tunnels.firstIndex(where: { $0.number == number }) else { return }
        if tunnels[index].isServing { prove(tunnels[index], now) }
        tunnels.remove(at: index)
    }

    private mutating func prove(_ tunnel: TunnelStateMachine, _ now: Deadline) {
        if now - tunnel.since >= Self.provenAfter { backoff.reset() }
    }

    // MARK: What follows

    /// Whether all serving tunnels lead to original nodes. Those report neither their name nor the size of their
    /// cluster, so the plan keeps only one tunnel.
    private var knowsOriginalsOnly: Bool { tunnels.allSatisfy { !$0.isServing || $0.node == nil } }

    /// The number of tunnels to maintain now. Nodes that are shutting down do not count.
    private var goal: Int {
        if servingCount > 0 && knowsOriginalsOnly { return 1 }
        return min(wanted, max(nodes - tunnels.count { $0.nodeLeavesSince != nil }, 1))
    }

    private var need: Need {
        let serving = servingCount
        if serving < goal { return .tunnel }
        return serving < wanted && !knowsOriginalsOnly ? .look : .none
    }

    /// Releases leaving tunnels: one for each settled tunnel beyond the goal. A tunnel to a node that is shutting down
    /// is also released after `replacedWithin`, even without a replacement.
    private mutating func releases(_ now: Deadline) -> [Directive] {
        let serving = tunnels.filter(\.isServing)
        let unsettled = serving.filter { now - $0.since < Self.settledAfter }
        var surplus = serving.count - unsettled.count + leavingCount - goal
        defer { settlesAt = nextRelease(unsettled, after: now) }
        guard serving.count > unsettled.count else { return [] }
        var directives: [Directive] = []
        for index in tunnels.indices where tunnels[index].isLeaving {
            guard surplus > 0 || overdueAt(tunnels[index]) ?? .distantFuture <= now else { continue }
            tunnels[index].release()
            surplus -= 1
            directives.append(.release(tunnels[index].number))
        }
        return directives
    }

    private func overdueAt(_ tunnel: TunnelStateMachine) -> Deadline? {
        tunnel.nodeLeavesSince.map { $0 + Self.replacedWithin }
    }

    /// When another tunnel may be released; nil if that does not depend on time alone.
    private func nextRelease(_ unsettled: [TunnelStateMachine], after now: Deadline) -> Deadline? {
        let leaving = tunnels.filter(\.isLeaving)
        guard !leaving.isEmpty, servingCount > 0 else { return nil }
        let overdue = leaving.compactMap(overdueAt)
        return (unsettled.map { $0.since + Self.settledAfter } + overdue).filter { $0 > now }.min()
    }

    private mutating func chooseDial(after event: Event, _ now: Deadline, _ random: Double) {
        if isDialling { return }
        switch need {
        case .none: dialAt = nil
        case .look: dialAt = dialAt ?? now + looks.nextWithEqualJitter(random)
        case .tunnel: dialAt = min(dialAt ?? .distantFuture, now + delay(after: event, now, random))
        }
    }

    private mutating func dial(_ now: Deadline) -> [Directive] {
        guard let due = dialAt, due <= now else { return [] }
        dialAt = nil
        guard !isDialling, need != .none else { return [] }
        isDialling = true
        for index in tunnels.indices { tunnels[index].dialDidBegin() }
        return [.dial]
    }

    private mutating func arm(_ now: Deadline) -> [Directive] {
        let next = dialAt.map { min($0, settlesAt ?? .distantFuture) } ?? settlesAt
        if next == armedAt { return [] }
        armedAt = next
        return [next.map { .wait($0 - now) } ?? .rest]
    }

    private mutating func delay(after event: Event, _ now: Deadline, _ random: Double) -> TimeAmount {
        let isUrgent = servingCount == 0
        if case .alreadyConnected = event, !isUrgent { return rotate(random) }
        var most = isUrgent && now < hurriesUntil ? hurryCeiling : Backoff.ceiling
        if isUrgent, isMissed || isInUse && now - lastServed < Self.inUseHurry {
            most = min(most, FailoverTiming.maxRedialDelay)
        }
        return backoff.next(random, atLeast: isUrgent ? Backoff.floor : Self.calmCeiling, atMost: most)
    }

    private var hurryCeiling: TimeAmount { nodes <= 1 && leavingCount > 0 ? Self.loneCeiling : Self.hurryCeiling }

    private mutating func rotate(_ random: Double) -> TimeAmount {
        var ceiling = Backoff(from: Self.rotationFloor, to: Self.rotationCeiling).delay(afterRetries: rotated)
        for _ in stride(from: Self.rotations, through: rotated, by: 1) { ceiling += ceiling / 2 }
        guard ceiling < Self.stickyCeiling else { return Self.stickyCeiling.scaled(by: random) }

        rotated += 1
        return ceiling.scaled(by: random)
    }
}
