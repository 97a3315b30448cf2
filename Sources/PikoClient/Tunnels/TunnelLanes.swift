// SPDX-License-Identifier: MIT
// Dials the lanes that the session of a tunnel asks for. Exists from the first such request until the tunnel closes.
// Lives on the tunnel's loop.

import PikoCore
import PikoEngine
import Synchronization

/// The agent's side of a tunnel's lanes. Loop-confined.
///
/// One TCP connection is slow on a lossy link, and a large transfer in it delays every other stream. So the session
/// moves long streams to lanes, further connections to the same node (cuv_lanes.h). The session reports how many lanes
/// it lacks; this class dials them at the pace of `LaneDialScheduler` and hands them over. Lanes are only an
/// optimization. If none can be dialled, the streams stay in the tunnel, and if a proxy refuses any connection of the
/// process, the lanes close to make room for tunnels (`LaneThrottle`).
final class TunnelLanes {
    /// The running lane dials of the whole process. They are limited, so that they cannot crowd out dials for tunnels.
    private static let allDials = Atomic(0)

    private let session: TunnelSession
    private let onFailure: (DialFailure) -> Void
    /// The address at which the tunnel reached its node; nil through a proxy.
    private let address: SocketAddress?
    /// Returns nil if no request can be made now.
    private let request: () -> WebSocketRequest?
    private var plan = LaneDialScheduler()
    private var refusals = ProxyRefusalMonitor()
    /// Polls for refusals by a proxy while lanes are open.
    private var timer: Timer?
    private var dials: [Int: WebSocketDial] = [:]
    private var lastDial = 0
    /// Dials that were refused for their token since the last lane opened.
    private var denials = 0
    /// Addresses that lead to other nodes.
    private var otherNodes: [SocketAddress]

    /// - Parameter siblings: the node addresses of the listener's other tunnels.
    init(
        of session: TunnelSession, at address: SocketAddress?, siblings: [SocketAddress?],
        request: @escaping () -> WebSocketRequest?, onFailure: @escaping (DialFailure) -> Void
    ) {
        self.onFailure = onFailure
        self.session = session
        self.address = address
        self.request = request
        otherNodes = siblings.compactMap { $0 == address ? nil : $0 }
    }

    deinit { cancel() }

    /// Dials as many of the missing lanes as the scheduler allows. Call it from `session(_:lacksLanes:)`.
    func dialLanes(missingCount missing: Int) {
        // Discard old refusals: they may be hours old, and there are no lanes to close.
        if plan.openCount == 0, dials.isEmpty { _ = refusals.pollForNewRefusal() }

        let room = LaneDialScheduler.maxDials - Self.allDials.load(ordering: .relaxed)
        guard let count = plan.reserveDials(missingLanes: missing, processCapacity: room, now: session.loop.now)
        else {
            return session.reportLanesUnavailable()
        }
        guard count > 0 else { return }

        var request = request()
        request?.last = otherNodes
        for _ in 0..<count {
            if let request { dial(request) } else { recordDialOutcome(.failed) }
        }
    }

    func cancel() {
        assert(Self.allDials.load(ordering: .relaxed) >= dials.count, "each dial counts in the total")
        for dial in dials.values { dial.cancel() }
        Self.allDials.subtract(dials.count, ordering: .relaxed)
        for _ in dials { recordDialOutcome(.failed) }
        dials = [:]
    }

    func laneDidClose(isBroken: Bool) { plan.laneDidClose(isBroken: isBroken, now: session.loop.now) }

    private func closeLanesIfProxyRefused() {
        if refusals.pollForNewRefusal() { plan.proxyDidRefuse(now: session.loop.now) }
        if plan.mustCloseLanes(now: session.loop.now) { session.retireLanes() }

        guard plan.openCount > 0 else {
            timer = nil
            return
        }
        timer = timer ?? Timer(on: session.loop) { [unowned self] in closeLanesIfProxyRefused() }
        timer?.arm(ProxyRefusalMonitor.pollInterval)
    }

    private func dial(_ request: WebSocketRequest) {
        lastDial += 1
        Self.allDials.add(1, ordering: .relaxed)
        dials[lastDial] = WebSocketDial.dial(request, on: session.loop) { [weak self, number = lastDial] in
            guard let self, let node = dials.removeValue(forKey: number)?.node else { return }
            Self.allDials.subtract(1, ordering: .relaxed)
            recordDialOutcome(handleDialResult($0, node: node))
            closeLanesIfProxyRefused()
        }
    }

    private func handleDialResult(_ result: Result<Connection, DialFailure>, node: AnsweringNode)
        -> LaneDialScheduler.LaneDialOutcome
    {
        switch result {
        case .success(let socket) where node.confirmsLane:
            denials = 0
            if node.via != nil { avoidAddress(of: node) }
            return session.add(lane: socket) ? .opened(isPassed: node.via != nil) : .surplus
        case .success(let socket):
            socket.abort()  // a proxy has removed the headers, so the node opened a new shared connection
        case .failure(let failure) where failure.status == 409: break
        case .failure(let failure) where failure.status == 503 && !session.hasRoomForLane: return .surplus
        case .failure(let failure):
            onFailure(failure)
            if failure.isRefusalOfLane { ProxyRefusalMonitor.record() }
            // Behind a load balancer, a single node may lack the key, so one refusal of the token is not final.
            guard failure.status == 401 || failure.status == 403 else { return .failed }
            denials += 1
            return denials > LaneDialScheduler.maxDenials ? .denied : .failed
        }

        avoidAddress(of: node)
        return .otherNode
    }

    /// Remembers the address of a wrong node. If the server's name has several addresses, later dials prefer the
    /// others.
    private func avoidAddress(of node: AnsweringNode) {
        if let other = node.address, other != address, !otherNodes.contains(other) {
            otherNodes = otherNodes.suffix(15) + [other]
        }
    }

    private func recordDialOutcome(_ outcome: LaneDialScheduler.LaneDialOutcome) {
        plan.dialDidEnd(outcome, now: session.loop.now, random: .random(in: 0...1))
    }
}
