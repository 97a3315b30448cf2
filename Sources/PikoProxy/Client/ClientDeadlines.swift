// SPDX-License-Identifier: MIT
// The deadlines of a client's connection, and what happens when one passes. Loop-confined.

import PikoCore
import PikoEngine
import PikoRuntime

/// The deadlines and progress counters of a client's connection. `ProxyRequest` has the deadlines of a whole request.
struct ClientDeadlines {
    /// The deadline of the connection's state.
    var state = Deadline.distantFuture
    /// When to check next whether the bodies have stalled.
    var check = Deadline.distantFuture
    /// When to check next whether the service reads the upload.
    var poll = Deadline.distantFuture
    /// The bytes of both bodies at the last check.
    var bytes: UInt64 = 0
    var progressAt: Deadline = .distantPast
    /// The progress of the upload at the last check.
    var uploaded: UInt64 = 0
}

extension ClientConnection {
    /// Sets the timeout for the current state. Zero means no timeout.
    @inline(__always)
    func setTimeout(_ timeout: TimeAmount) {
        clocks.state = timeout == .zero ? .distantFuture : proxy.loop.now + timeout
        updateDeadline()
    }

    func updateDeadline() {
        deadline = min(min(clocks.state, clocks.check), min(request.deadlines.read, request.deadlines.write))
        deadline = min(min(deadline, clocks.poll), min(request.deadlines.token, request.deadlines.queue))
        if wheelPosition.isLate(for: deadline) { proxy.wheel.schedule(self) }
    }

    func deadlineDidPass() {
        let now = proxy.loop.now
        switch state {
        case .idle: return headDidTimeOut()
        case .leaving, .asking: return cut()
        case .over: return endDidNotCome()
        case .exchange: break
        }

        if request.deadlines.token <= now {
            guard let wait = WallTime.now.pollDelay(until: request.tokenEnd) else { return handle(.tokenExpired) }
            request.deadlines.token = now + wait
        }

        if (request.deadlines.read <= now && request.exchange.isUploading) || request.deadlines.write <= now {
            return handle(.overdue)
        }
        if request.deadlines.read <= now { request.deadlines.read = .distantFuture }

        if clocks.poll <= now { checkQueuedUpload() }
        if clocks.check <= now { checkProgress() }
        if state == .exchange, request.deadlines.queue <= now { queueDeadlineDidPass() }
        guard state == .exchange else { return }
        guard clocks.state <= now else { return updateDeadline() }

        clocks.state = .distantFuture
        updateDeadline()
        if handleSlowDial() { return }
        guard request.exchange.phase == .finishing else { return handle(.clockFired(stuck: uploadIsStuck())) }
        handle(.lingerFired(moving: pollUploadProgress(), maxStall: DrainTimeout.stall))
    }

    /// Whether this is a gRPC call over HTTP/2. The proxy sets no timeout for it, because the client has its own.
    package var isUntimed: Bool { request.traits.isGRPC && kind != .direct && !request.traits.cameOverHTTP1 }

    /// Schedules a check after the idle timeout, to detect a stalled upload.
    func scheduleUploadStallCheck() {
        let limit = proxy.settings.idleTimeout
        // Between its messages, a gRPC stream may be idle. The engine watches for pauses within a message.
        guard limit > .zero, !isUntimed || request.traits.framing != .chunked else { return }

        clocks.bytes = bodyBytes
        clocks.check = proxy.loop.now + limit
        updateDeadline()
    }

    /// Removes the read and write deadlines after an upgrade. Only the expiry of the token still ends the connection.
    func clearReadWriteDeadlines() {
        request.deadlines.read = .distantFuture
        request.deadlines.write = .distantFuture
        clocks.check = .distantFuture
        updateDeadline()
    }

    func stopProgressChecks() {
        clocks.check = .distantFuture
        clocks.poll = .distantFuture
    }

    private func checkProgress() {
        clocks.check = .distantFuture
        if request.sendsHeartbeats {
            let isWaiting = DialHeartbeat.send(to: downstream, for: &request)
            if isWaiting { clocks.check = proxy.loop.now + DialHeartbeat.interval }
            return
        }
        if known.hasEnded, !request.exchange.isUploading { return checkHalfClosedClient() }
        if !request.exchange.isUploading { return }
        // If data is queued for the upstream, the upstream is the slow side. The response timeout covers that.
        handle(.uploadWatched(moving: bodyBytes != clocks.bytes || (upstream.connection?.queued ?? 0) > 0))
    }

    /// A smaller body fits into the socket of a service that does not read, so it shows no progress.
    private static let largeBody: UInt64 = 64 << 10

    /// The response timeout begins again while the service takes the rest of an upload that has left the client. That
    /// rest may wait here or at a later hop, which reports its progress. A peer watches from the start, because its
    /// socket may hold the rest while the entry node has sent everything.
    func watchQueuedUpload() {
        let mayWait = request.record.requestBytes >= Self.largeBody || (upstream.connection?.queued ?? 0) > 0
        let isReported = request.isForwarded && request.traits.hearsReports && !isUntimed
        guard request.exchange.isUploading ? isReported : mayWait else { return }
        _ = pollUploadProgress()
        clocks.poll = proxy.loop.now + .seconds(1)
        updateDeadline()
    }

    private func checkQueuedUpload() {
        let isWaiting = request.exchange.phase == .waiting
        clocks.poll = isWaiting ? proxy.loop.now + .seconds(1) : .distantFuture
        guard isWaiting, pollUploadProgress() else { return }
        setTimeout(responseTimeout)
        downstream.reportProgress()
        if request.traits.hearsReports { reportToSender(isSilent: false) }
    }

    func beginWatchingHalfClosedClient() {
        clocks.progressAt = proxy.loop.now
        checkHalfClosedClient()
    }

    /// Checks every second whether a half-closed client has disconnected. Such a client resets the connection when it
    /// gets data, and no event reports that.
    private func checkHalfClosedClient() {
        let phase = request.exchange.phase
        guard state == .exchange, phase != .upgraded, !request.exchange.isUploading else { return }

        let now = proxy.loop.now
        let progress = bodyBytes &+ downstream.progress
        if phase != .responding || progress != clocks.bytes { clocks.progressAt = now }
        clocks.bytes = progress
        if downstream.isReset { return handle(.clientGone) }
        if downstream.timeOutClient(ifStalledFor: now - clocks.progressAt) { return handle(.clientGone) }

        clocks.check = now + .seconds(1)
        updateDeadline()
    }

    /// Bytes of both bodies so far.
    private var bodyBytes: UInt64 {
        request.record.requestBytes &+ request.record.responseBytes &+ flows.bytes
    }

    func pollUploadProgress() -> Bool {
        let bytes = (flows.upload?.bytes ?? request.message.bodyToCome) &+ (upstream.connection?.progress ?? 0)
        defer { clocks.uploaded = bytes }
        return bytes != clocks.uploaded
    }

    /// Whether the client asked for 100 (Continue), and has sent none of its body.
    var isBodyHeldBack: Bool {
        request.exchange.awaitsContinue && request.record.requestBytes + (flows.upload?.bytes ?? 0) == 0
    }

    /// Whether the upload waits for the upstream, either to read more or to send 100 Continue.
    private func uploadIsStuck() -> Bool {
        isBodyHeldBack || (!pollUploadProgress() && (upstream.connection?.queued ?? 0) > 0)
    }
}
