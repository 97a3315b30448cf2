// SPDX-License-Identifier: MIT
// Continues a session on another connection. Needs `TunnelSettings.resumes` at both ends. Runs on the session's loop.

internal import CUV

extension TunnelSession {
    /// Continues on an open WebSocket, which must not be used afterwards. No byte is lost or repeated. Aborts the
    /// WebSocket and returns false if the session has ended.
    @discardableResult
    public func resume(on socket: Connection) -> Bool {
        guard let raw, let stream = socket.stream, !socket.isClosing, cuv_yamux_resume(raw, stream) else {
            socket.abort()
            return false
        }
        socket.handOver()
        return true
    }

    /// Ends the session so that the peer discards all of its bytes that have not arrived yet. Call it right after
    /// `resume(on:)` of this session, or of the shared connection that carries it.
    public func abortDiscardingUndelivered() { raw.map { cuv_yamux_abort_ahead($0) } }

    /// Whether the session has lost its connection, or the shared one that carries it, and is not resumed yet.
    public var isCut: Bool { raw.map { cuv_yamux_is_cut($0) } ?? false }

    /// Whether the session has streams, or the peer may have opened one that has not arrived.
    public var isInUse: Bool { raw.map { cuv_yamux_is_in_use($0) } ?? false }

    /// Whether the peer is silent, and the session has neither streams nor last bytes of any to deliver.
    package var isAbandoned: Bool { raw.map { cuv_yamux_is_abandoned($0) } ?? false }

    /// Whether a silence needs a resumption. The peer of a new session may have opened its first stream.
    package var resumesInSilence: Bool { isInUse || raw.map { cuv_yamux_is_new($0) } ?? false }

    /// Whether `other` is this session, or the shared connection that carries it.
    public func runs(on other: TunnelSession) -> Bool { raw.map { cuv_yamux_runs_on($0, other.raw) } ?? false }
}
