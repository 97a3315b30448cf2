// SPDX-License-Identifier: MIT
// The Swift wrapper of a resumable stream (cuv_resume.h): a connection that continues on another carrier when its
// carrier breaks. Lives on one loop. C holds a reference until the connection has closed.

internal import CUV
internal import CWire
import PikoCore

/// A connection that outlives its carrier. The peer must use the same protocol.
public final class ResumableConnection {
    /// Reads and writes the bytes. It knows nothing of lost carriers: it only pauses.
    public let connection: Connection
    /// Called when the carrier broke: call `resume(on:)` later, or `giveUp`.
    public var onLoss: (EngineError) -> Void = { _ in }
    fileprivate var onStall: (Bool) -> Void = { _ in }
    fileprivate var onLargeTransfer: () -> Void = {}
    /// Called before `onClose` if `hasUnconfirmedEarlyBytes` was true at the end.
    public var onUnconfirmedEarlyBytes: () -> Void = {}
    /// Whether it has closed after the peer acknowledged all of its bytes. Set before `onClose` runs.
    public fileprivate(set) var isCompleted: Bool = false
    /// Whether it has carried bytes, and then closed without being completed. Set before `onClose` runs.
    public fileprivate(set) var isCutShort: Bool = false
    /// Called once, when the connection has closed.
    public var onClose: () -> Void = {}

    private init(_ connection: Connection) { self.connection = connection }

    /// Starts on an open connection, which must not be used afterwards. May be called inside its didRead.
    /// - Parameter first: bytes that the connection reads before those of the peer.
    public static func start(on carrier: Connection, first: [UInt8] = []) throws(EngineError) -> ResumableConnection {
        guard let below = carrier.stream, !carrier.isClosing else { throw .closed }
        let this = ResumableConnection(Connection(loop: carrier.loop, handler: nil))
        let context = Unmanaged.passRetained(this)
        guard
            let stream = cuv_resume_new(
                below, resumeTable, context.toOpaque(), ownerTable, this.connection.retainForC())
        else {
            this.connection.releaseFromC()
            context.release()
            throw .noMemory
        }
        this.connection.adopt(stream)
        carrier.handOver()
        if !first.isEmpty { cuv_resume_preface(stream, first, first.count) }
        return this
    }

    /// Lets the connection start with the window that earlier ones of `endpoint` have needed. Call it once.
    /// - Parameter openingTime: at the end that dialled, after `watchPath`.
    public func learn(from endpoint: String, openingTime: TimeAmount = .zero) {
        guard let stream = connection.stream else { return }
        cuv_resume_set_endpoint(stream, UInt64(truncatingIfNeeded: endpoint.hashValue), openingTime.milliseconds)
    }

    /// Continues on another open connection, which must not be used afterwards. An old carrier that is still open
    /// ends.
    /// - Parameter isShared: the carrier is one of many streams. Call `watchSize` next, which also reports a backlog.
    public func resume(on carrier: Connection, isShared: Bool = false) {
        guard let below = carrier.stream, !carrier.isClosing else { return }
        carrier.handOver()
        guard let stream = connection.stream else { return cuv_resume_refuse(below, Int32(CW_RESUME_UNKNOWN)) }
        cuv_resume_continue(stream, below, isShared)
    }

    /// Calls `onStall` with true when a carrier that is a WebSocket has stalled, and with false when it works again.
    public func watchPath(_ onStall: @escaping (Bool) -> Void) {
        self.onStall = onStall
        connection.stream.map { cuv_resume_watch($0) { resumable($0).onStall($1) } }
    }

    /// Sends no pings on this carrier while it is idle, because yamux sessions with pings carry it all the way.
    public func omitIdlePings() { connection.stream.map { cuv_resume_omit_idle_pings($0) } }

    /// The session below the carrier has not worked for this long. The path stalls unless it answers a ping at once.
    public func suspectPath(silentFor silence: TimeAmount) {
        connection.stream.map { cuv_resume_suspect_path($0, silence.milliseconds) }
    }

    /// Calls `onLargeTransfer` once, when such a transfer begins. It may run inside a write, so it must not use the
    /// connection, which then sends little until `resume(on:)` or `cancelMove`.
    public func watchSize(_ onLargeTransfer: @escaping () -> Void) {
        self.onLargeTransfer = onLargeTransfer
        connection.stream.map { cuv_resume_watch_size($0) { resumable($0).onLargeTransfer() } }
    }

    /// A carrier that works is about to be replaced. Returns false if the connection should stay.
    public func beginMove() -> Bool { connection.stream.map { cuv_resume_begin_move($0) } ?? false }

    public func cancelMove() { connection.stream.map { cuv_resume_cancel_move($0) } }

    /// Time since the watched path was last known to work; 0 if no response is missing.
    public var silence: TimeAmount { .milliseconds(connection.stream.map { cuv_resume_silent_ms($0) } ?? 0) }

    /// The bytes that TCP retransmits in vain on the carrier.
    public var stuckBytes: Int {
        let delivery: cuv_delivery = connection.ownDelivery
        return delivery.retries > 0 ? delivery.unacknowledged : 0
    }

    /// Tells the peer that this process is about to end. From now on, the peer does not wait if the carrier breaks.
    public func leave() { connection.stream.map { cuv_resume_leave($0) } }

    /// Announces that this process is draining, but that the connection still resumes. Older peers take it for `leave`.
    public func drain() { connection.stream.map { cuv_resume_drain($0) } }

    public var isPeerDraining: Bool { connection.stream.map { cuv_resume_peer_drains($0) } ?? false }

    /// Does not wait for the peer's direction once the peer has acknowledged the end of ours.
    public func endWithOwnDirection() { connection.stream.map { cuv_resume_end_with_own($0) } }

    /// Ends a connection whose peer did not return in time: both sides see a reset.
    public func giveUp(_ reason: Surrender) {
        guard let stream = connection.stream else { return }
        cuv_resume_give_up(stream, reason.error.code, reason.code)
    }

    /// Tells the peer that the connection is in use. The side that dialled calls it at the start.
    public func greet() { connection.stream.map { cuv_resume_greet($0) } }

    /// False if its first carrier is a tunnel stream that was not accepted.
    public var isAccepted: Bool { connection.stream.map { cuv_resume_was_accepted($0) } ?? false }

    /// Whether the peer has sent more than early bytes. If not, it may not know that the connection exists.
    public var hasHeardPeer: Bool { connection.stream.map { cuv_resume_was_heard($0) } ?? false }

    /// Whether it may have passed on early bytes, and has never heard from its peer.
    public var hasUnconfirmedEarlyBytes: Bool {
        connection.stream.map { cuv_resume_has_unconfirmed_early($0) } ?? false
    }

    /// Why a connection is not continued.
    public enum Surrender {
        /// The peer did not return in time.
        case expired
        /// Too many connections wait for their peers.
        case crowded
        /// The peer has ended.
        case forgotten

        fileprivate var error: EngineError {
            switch self {
            case .expired: .interrupted
            case .crowded: .limit
            case .forgotten: EngineError(code: Int32(CUV_E_FORGOTTEN))
            }
        }
        fileprivate var code: Int32 {
            Int32((self == .crowded ? CW_RESUME_CROWDED : CW_RESUME_EXPIRED))
        }
    }

    /// What this process knows of a connection that it does not continue.
    public enum Fate {
        case unknown
        /// It has existed, and the peer must not send its early bytes again.
        case usedEarlyBytes
        /// See `isCompleted`. The peer gets an ordinary reset, which is no error after the end of a direction.
        case completed
    }

    /// Tells the peer of a carrier that this process does not have its connection. The carrier must not be used
    /// afterwards.
    public static func refuse(_ carrier: Connection, as fate: Fate = .unknown) {
        guard let stream = carrier.stream, !carrier.isClosing else { return }
        carrier.handOver()
        switch fate {
        case .unknown: cuv_resume_refuse(stream, Int32(CW_RESUME_UNKNOWN))
        case .usedEarlyBytes: cuv_resume_refuse(stream, Int32(CW_RESUME_EXPIRED))
        case .completed: cuv_resume_refuse(stream, Int32(CW_RESUME_ABORTED))
        }
    }
}

extension Connection {
    /// The written bytes that are not acknowledged yet; nil once the connection has closed. Only on a resumable
    /// connection does the far end acknowledge them. Otherwise, the next hop does.
    public var unacknowledged: (count: Int, isEndToEnd: Bool)? {
        guard let stream else { return nil }
        let count = Int(cuv_resume_unacknowledged(stream))
        return count >= 0 ? (count, true) : (queued + ownDelivery.unacknowledged, false)
    }
}

private func resumable(_ context: UnsafeMutableRawPointer?) -> ResumableConnection {
    Unmanaged<ResumableConnection>.fromOpaque(context!).takeUnretainedValue()
}

nonisolated(unsafe) private let resumeTable: UnsafePointer<cuv_resume_events> = permanent(
    cuv_resume_events(
        on_lost: { context, _, error in resumable(context).onLoss(EngineError(code: error)) },
        on_early_unconfirmed: { context in resumable(context).onUnconfirmedEarlyBytes() },
        on_completed: { context in resumable(context).isCompleted = true },
        on_cut_short: { context in resumable(context).isCutShort = true },
        on_released: { context in
            let this = resumable(context)
            let onClose = this.onClose
            this.onClose = {}
            this.onLoss = { _ in }
            this.onStall = { _ in }
            this.onLargeTransfer = {}
            this.onUnconfirmedEarlyBytes = {}
            onClose()
            Unmanaged.passUnretained(this).release()
        }
    ))
