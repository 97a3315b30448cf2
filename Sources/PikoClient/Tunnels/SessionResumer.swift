// SPDX-License-Identifier: MIT
// Makes the dials that `ResumeDialScheduler` asks for, to resume a tunnel or a shared connection. It is created at the
// first interruption, so that idle tunnels need no memory for it. Lives on the session's loop.

import PikoCore
import PikoEngine

/// The agent's side of tunnel resumption. Loop-confined.
///
/// A load balancer or a NAT can break a tunnel's TCP connection at any time, which would abort all of its streams. So
/// both ends keep their unacknowledged bytes (resume_session.c). When the connection is lost or silent, this class
/// dials the same node with the session's secret, and the session continues on the new connection without losing or
/// repeating a byte. `ResumeDialScheduler` decides when to dial. Attempt numbers only grow, so the node can refuse a
/// delayed dial that would displace a newer one. If resuming takes long, the listener also dials a new tunnel for new
/// streams.
final class SessionResumer {
    private let session: TunnelSession
    private let node: TunnelNode
    private let queue: DialQueue?
    private var ticket: DialQueue.Ticket?
    private let listeners: () -> [UpstreamTunnels]
    /// Whether another node relays the resumed connection. A second tunnel may already depend on that node.
    private(set) var isIndirect = false
    private var plan: ResumeDialScheduler
    private var dial: WebSocketDial?
    private var timer: Timer?
    /// Addresses of the server that lead to other nodes.
    private var otherNodes: [SocketAddress] = []
    /// When the current connection resumed the session. nil after a cut, which is no sign of an MTU black hole.
    private var resumedAt: Deadline?

    /// Returns nil if the session cannot be resumed.
    /// - Parameters:
    ///   - queue: where the dials of a session without streams wait; nil: they start at once.
    ///   - listeners: returns those that may have a tunnel on this connection.
    init?(
        of session: TunnelSession, to node: TunnelNode, queue: DialQueue?, listeners: @escaping () -> [UpstreamTunnels]
    ) {
        guard node.sessionSecret != nil else { return nil }
        self.session = session
        self.node = node
        self.queue = queue
        self.listeners = listeners
        plan = ResumeDialScheduler(roundTrip: .milliseconds(session.roundTrip / 1_000_000))
    }

    deinit { cancelDial() }

    func connectionWasLost() {
        resumedAt = nil
        handle(.cut)
    }

    func silenceDidChange(isSilent: Bool) { handle(isSilent ? .fellSilent : .peerResponded) }

    private func handle(_ event: ResumeDialScheduler.Event) {
        let loop = session.loop
        plan.isInUse = session.isInUse
        let directives = plan.handle(event, now: loop.now, random: .random(in: 0...1))
        if let due = plan.nextDue {
            timer = timer ?? Timer(on: loop) { [weak self] in self?.handle(.due) }
            timer?.arm(due - loop.now)
        } else {
            timer?.disarm()
        }

        for directive in directives {
            switch directive {
            case .dial(let attempt, let timeout): enqueueDial(attempt, timeout: timeout)
            case .cancelDial: cancelDial()
            case .replace: for listener in listeners() { listener.replaceTunnels(on: session, isIndirect: false) }
            case .giveUp: session.abort()
            }
        }
    }

    /// Queues the dial of an idle session, and starts any other at once. A restart of an ingress breaks thousands of
    /// idle tunnels, whose handshakes must not delay tunnels with requests.
    private func enqueueDial(_ attempt: UInt32, timeout: TimeAmount) {
        cancelDial()
        guard let queue, session.streamCount == 0 else { return startDial(attempt, timeout: timeout) }
        ticket = queue.enqueue(isUrgent: true) { [weak self] in self?.startDial(attempt, timeout: timeout) }
    }

    private func cancelDial() {
        dial?.cancel()
        releaseDialTicket()
    }

    private func releaseDialTicket() {
        dial = nil
        if let ticket { queue?.release(ticket) }
        ticket = nil
    }

    private func startDial(_ attempt: UInt32, timeout: TimeAmount) {
        if let resumedAt = exchange(&resumedAt, with: nil) {
            listeners().first?.settings.server.segmentClamp.didStall(afterResumption: session.loop.now - resumedAt)
        }

        // The token file may be half written. If the error persists, the dial of the replacement tunnel reports it.
        guard let listener = listeners().first,
            var request = try? listener.settings.resumeRequest(to: node, attempt: attempt, timeout: timeout)
        else {
            releaseDialTicket()
            return handle(.failed(.other))
        }

        request.handshake.visited = listener.visited
        request.last = otherNodes
        dial = WebSocketDial.dial(request, on: session.loop) { [weak self] result in
            guard let self, let answer = dial?.node else { return }
            releaseDialTicket()
            dialDidEnd(result, answer: answer)
        }
    }

    private func dialDidEnd(_ result: Result<Connection, DialFailure>, answer: AnsweringNode) {
        if let other = answer.address, other != node.address, !otherNodes.contains(other) {
            otherNodes = otherNodes.suffix(15) + [other]
        }

        switch result {
        case .success(let socket) where answer.confirmsResumption:
            // First, because a resumed session looks as if its old connection had recovered.
            listeners().first?.confirmSegmentClamp()
            guard session.resume(on: socket) else { return }
            resumedAt = session.loop.now
            for listener in listeners() { listener.abortDisabledTunnels(on: session) }
            handle(.connected)
            guard answer.via != nil else { return }
            isIndirect = true
            for listener in listeners() { listener.replaceTunnels(on: session, isIndirect: true) }
        case .success(let socket):
            socket.abort()  // a proxy has removed the headers, so the node opened a new shared connection
            handle(.failed(.otherNode))
        case .failure(let failure):
            if failure.isRefusalByProxy { ProxyRefusalMonitor.record() }
            listeners().first?.settings.server.segmentClamp.dialDidFail(failure)
            handle(.failed(ResumeDialScheduler.DialFailureKind(failure)))
        }
    }
}

extension ResumeDialScheduler.DialFailureKind {
    init(_ failure: DialFailure) {
        if failure.status == 409 {
            self = .otherNode
        } else if failure.retry == .never {
            self = .final
        } else {
            self = failure.isTimeout ? .timeout : .other
        }
    }
}
