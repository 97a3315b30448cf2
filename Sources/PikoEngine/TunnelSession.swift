// SPDX-License-Identifier: MIT
// The Swift wrapper of a yamux session on a connection (a WebSocket). Lives on that connection's loop; C holds one
// reference until on_closed. It opens and accepts streams; their handlers process the content.

internal import CUV
import PikoCore

/// Receives the events of a session. All calls are made on its loop.
public protocol TunnelSessionHandler: AnyObject {
    /// The peer opened a stream. Set its handler inside the call to accept it; otherwise the stream is refused. Reading
    /// is off.
    func session(_ session: TunnelSession, didAccept stream: Connection)
    /// The peer has sent a go away frame. Only tunnels use it for more than to refuse new streams.
    func session(_ session: TunnelSession, didReceive notice: TunnelNotice)
    /// After `goAway`: the peer has read it and all streams that it opened have ended. No new streams will arrive.
    func sessionIsServed(_ session: TunnelSession)
    /// The peer violated the protocol in a harmless way, or exceeded the maximum number of streams. The session
    /// continues or is about to close. For counting only: do not call any method of the session from here.
    func sessionDidMeetFault(_ session: TunnelSession)
    /// With a `lostTimeout`: the peer did not answer a ping (true), or was heard again (false). A silent session opens
    /// no streams; open streams continue. The answer of a quiet peer (`awaitsAnswer`) is reported as false, too.
    func session(_ session: TunnelSession, isSilent: Bool)
    /// On the side that dialled, again and again while `count` more lanes would help.
    func session(_ session: TunnelSession, lacksLanes count: Int)
    /// `error` is nil unless the lane broke. For counting only: do not call any method of the session from here.
    func session(_ session: TunnelSession, laneDidClose error: EngineError?)
    /// The session, or the one that it runs on, has lost its connection and waits for `resume(on:)`. `error` is nil if
    /// the connection ended without one. `session(_:isSilent:)` follows, unless the session was silent already.
    func session(_ session: TunnelSession, wasCut error: EngineError?)
    /// For the log only: do not call any method of the session from here.
    func session(_ session: TunnelSession, didDecide decision: TunnelDecision)
    /// The last call, after all streams have closed. `error` is nil for a clean close.
    func sessionDidClose(_ session: TunnelSession, error: EngineError?)
}

extension TunnelSessionHandler {
    public func session(_ session: TunnelSession, didAccept stream: Connection) {}
    public func session(_ session: TunnelSession, didReceive notice: TunnelNotice) {}
    public func sessionIsServed(_ session: TunnelSession) {}
    public func sessionDidMeetFault(_ session: TunnelSession) {}
    public func session(_ session: TunnelSession, isSilent: Bool) {}
    public func session(_ session: TunnelSession, lacksLanes count: Int) {}
    public func session(_ session: TunnelSession, laneDidClose error: EngineError?) {}
    public func session(_ session: TunnelSession, wasCut error: EngineError?) {}
    public func session(_ session: TunnelSession, didDecide decision: TunnelDecision) {}
}

/// Limits and timeouts of a session. A limit of 0 selects the engine's default.
public struct TunnelSettings: Sendable {
    /// True on the side that dialled. An agent opens streams only to renew its token; a node that dials another node
    /// opens all streams, with odd ids.
    public var isClient: Bool
    public var maxStreams: UInt32 = 0
    /// Time without traffic from the peer before a ping is sent.
    public var pingInterval: TimeAmount
    /// Time without traffic after a ping before the session is considered lost.
    public var pingTimeout: TimeAmount = FailoverTiming.pingTimeout
    /// Replaces `pingInterval` while no stream is open. 0: use `pingInterval`.
    public var idlePingInterval: TimeAmount = .zero
    /// Time without traffic before the session is considered lost, if that is later than the ping timeout. 0:
    /// the session is lost when a ping times out.
    public var lostTimeout: TimeAmount = .zero
    /// Whether the peer serves streams that were opened before its go away was read (ours do). Otherwise those streams
    /// count as refused if the session is lost. A client can then also open streams after the go away.
    public var peerServesLate = false
    /// For a server that resumes: `awaitsAnswer` treats the new session as one that has long been idle.
    public var startsIdle: Bool = false
    /// The maximum number of lanes. 0: the peer does not know lanes.
    public var maxLanes: UInt8 = 0
    /// Whether both ends have agreed that the session can continue on another connection. Needs a `lostTimeout`.
    public var resumes = false
    /// Whether each stream begins with the initial window, whatever earlier ones have needed.
    package var lendsNoWindows = false

    public init(isClient: Bool) {
        self.isClient = isClient
        pingInterval = isClient ? FailoverTiming.clientPingInterval : FailoverTiming.serverPingInterval
    }

    fileprivate var raw: cuv_yamux_config {
        // 49 days are as good as any longer time.
        func duration(_ time: TimeAmount) -> UInt32 { UInt32(clamping: time.milliseconds) }

        return cuv_yamux_config(
            client: isClient, max_streams: maxStreams, max_unacknowledged: 0, ping_interval_ms: duration(pingInterval),
            ping_timeout_ms: duration(pingTimeout), idle_ping_interval_ms: duration(idlePingInterval),
            watched_ms: duration(FailoverTiming.clientPingInterval),
            cut_timeout_ms: duration(FailoverTiming.cutTimeout), lost_timeout_ms: duration(lostTimeout),
            peer_serves_late: peerServesLate, starts_idle: startsIdle,
            max_lanes: maxLanes,
            resumes: resumes, lends_no_windows: lendsNoWindows)
    }
}

/// A tunnel: many streams on one connection. Loop-confined.
public final class TunnelSession {
    public let loop: EventLoop
    public var handler: (any TunnelSessionHandler)?
    private(set) var raw: OpaquePointer?
    private var streamAddresses: NamedClient?

    private init(loop: EventLoop, handler: any TunnelSessionHandler) {
        self.loop = loop
        self.handler = handler
    }

    /// Sets the maximum number of bytes by which the receive windows of all sessions can grow. Call it before the first
    /// session starts.
    public static func limitWindows(_ bytes: Int) { cuv_yamux_limit_windows(UInt64(bytes)) }

    /// Starts a session on an open connection, which must not be used afterwards.
    public static func start(
        on carrier: Connection, settings: TunnelSettings, handler: any TunnelSessionHandler
    ) throws(EngineError) -> TunnelSession {
        guard let stream = carrier.stream, !carrier.isClosing else { throw .closed }
        let session = TunnelSession(loop: carrier.loop, handler: handler)
        var config = settings.raw
        session.raw = try EngineError.unwrap(retaining: session) { context, _ in
            cuv_yamux_new(stream, &config, eventTable, context)
        }
        carrier.handOver()
        return session
    }

    /// Opens a stream that can be written to immediately. The handler receives connectionDidOpen when the peer accepts
    /// it, or connectionDidClose (with `refused` if the peer refused it, `goingAway` if the session ended first).
    /// - Throws: goingAway, limit or closed.
    public func open(handler: any ConnectionHandler) throws(EngineError) -> Connection {
        guard let raw else { throw .closed }
        return try Connection(on: loop, handler: handler) { cuv_yamux_open(raw, ownerTable, $0, &$1) }
    }

    /// Sets the addresses of the streams that the peer opens from now on. Otherwise they have none.
    public func setStreamAddresses(peer: SocketAddress?, local: SocketAddress?) {
        streamAddresses = NamedClient(address: peer, local: local)
    }

    /// Asks the peer to open no new streams. Streams that the peer opens before it reads this are still accepted.
    /// `sessionIsServed` follows when the last one has ended. Further calls have no effect.
    public func goAway(_ reason: TunnelNotice = .goingAway) {
        if let raw { cuv_yamux_go_away(raw, reason.code) }
    }

    /// Sends a notice that does not end the tunnel, if the peer supports it.
    public func send(_ notice: TunnelNotice, to peer: PeerSupport) {
        if let raw, notice.isSupported(by: peer) { cuv_yamux_note(raw, notice.code) }
    }

    /// Closes the session cleanly; open streams are aborted.
    public func close() {
        if let raw { cuv_yamux_close(raw) }
    }

    /// Completes a `close` without waiting for the peer's end, like `Connection.finishClosing`.
    public func finishClosing() {
        if let raw, let carrier = cuv_yamux_carrier(raw) { cuv_tcp_finish_closing(carrier) }
    }

    /// Closes the session immediately; the underlying connection is reset.
    public func abort() {
        if let raw { cuv_yamux_abort(raw) }
    }

    /// Whether the peer was quiet and has not answered yet. This sends a ping if necessary.
    /// `session(_:isSilent:)` follows with the result, unless the session closes.
    public var awaitsAnswer: Bool { raw.map { cuv_yamux_awaits_answer($0) } ?? false }

    public var streamCount: Int { raw.map { Int(cuv_yamux_stream_count($0)) } ?? 0 }
    /// The last measured round trip in nanoseconds; 0 before the first measurement.
    public var roundTrip: UInt64 { raw.map { cuv_yamux_round_trip($0) } ?? 0 }

    /// The time since the peer was last heard, if something was sent since; otherwise zero.
    public var unansweredTime: TimeAmount { .milliseconds(raw.map { cuv_yamux_unanswered_ms($0) } ?? 0) }

    /// The bytes that TCP retransmits in vain, on the connection below all sessions.
    public var stuckBytes: Int { raw.map { cuv_yamux_stuck_bytes($0) } ?? 0 }

    /// Sends a ping, whose answer updates `roundTrip`.
    public func measure() {
        if let raw { cuv_yamux_measure(raw) }
    }

    /// Sends a ping. The session falls silent if the peer does not answer in time.
    public func checkPeer() {
        if let raw { cuv_yamux_check_peer(raw) }
    }

    /// Bytes in both directions, with the headers of frames, and with the payload of lanes.
    public var bytes: UInt64 {
        guard let raw, let carrier = cuv_yamux_carrier(raw) else { return 0 }
        return cuv_stream_bytes_read(carrier) &+ cuv_stream_bytes_written(carrier)
    }

    fileprivate func didAccept(_ stream: UnsafeMutablePointer<cuv_stream>) {
        Connection.offer(stream, on: loop) {
            $0.named = streamAddresses
            handler?.session(self, didAccept: $0)
        }
    }

    fileprivate func didClose(_ status: Int32) {
        raw = nil
        let last = handler
        handler = nil
        last?.sessionDidClose(self, error: EngineError.unlessZero(status))
        Unmanaged.passUnretained(self).release()
    }
}

extension Connection {
    /// Wraps a stream that is refused unless `accept` sets a handler. C gets no owner before.
    static func offer(
        _ stream: UnsafeMutablePointer<cuv_stream>, on loop: EventLoop, _ accept: (Connection) -> Void
    ) {
        let connection = Connection(loop: loop, handler: nil)
        connection.adopt(stream)
        let context = connection.retainForC()
        accept(connection)
        guard connection.stream != nil else { return }  // another layer has taken it over
        if connection.handler == nil { return connection.handOver() }
        cuv_stream_set_owner(stream, ownerTable, context)
    }
}

private func session(_ context: UnsafeMutableRawPointer?) -> TunnelSession {
    Unmanaged<TunnelSession>.fromOpaque(context!).takeUnretainedValue()
}

private func notify(_ context: UnsafeMutableRawPointer?, _ event: (any TunnelSessionHandler, TunnelSession) -> Void) {
    let session = session(context)
    if let handler = session.handler { event(handler, session) }
}

nonisolated(unsafe) private let eventTable: UnsafePointer<cuv_yamux_events> = permanent(
    cuv_yamux_events(
        on_stream: { context, _, stream in session(context).didAccept(stream!) },
        on_go_away: { context, _, code in notify(context) { $0.session($1, didReceive: TunnelNotice(code: code)) } },
        on_served: { context, _ in notify(context) { $0.sessionIsServed($1) } },
        on_closed: { context, _, status in session(context).didClose(status) },
        on_fault: { context, _ in notify(context) { $0.sessionDidMeetFault($1) } },
        on_silence: { context, _, isSilent in notify(context) { $0.session($1, isSilent: isSilent) } },
        on_lanes_missing: { context, _, count in notify(context) { $0.session($1, lacksLanes: Int(count)) } },
        on_lane_closed: { context, _, status in
            notify(context) { $0.session($1, laneDidClose: EngineError.unlessZero(status)) }
        },
        on_cut: { context, _, status in notify(context) { $0.session($1, wasCut: EngineError.unlessZero(status)) } },
        on_decision: { context, kind, stream, value in
            notify(context) { $0.session($1, didDecide: TunnelDecision(kind, stream: stream, value: value)) }
        }
    ))
