// SPDX-License-Identifier: MIT
// The agent's side of resumable connections: reads the preamble of each new stream, and gives streams that continue a
// connection to it. Lives on the loop of its tunnels; one for each listener.

import PikoCore
import PikoEngine

/// The resumable connections of one endpoint that this process serves.
final class ResumableArrivals {
    private struct Entry {
        let connection: ResumableConnection
        var latest: UInt32 = 0
        /// Runs while the connection waits for its forward.
        var timer: Timer?
        /// Whether it has waited for longer than `pause`.
        var isLate = false
        /// A tunnel has fallen silent since it began.
        var hasMetSilence = false
        /// Its forward will not return: the connection has begun during the drain, or has lasted until its end.
        var isFinal = false
    }

    /// Time within which forwards return when a node restarts or fails. It loses all its connections at once.
    private static let pause: TimeAmount = .seconds(10)

    private let loop: EventLoop
    private let endpoint: String
    /// How long a connection waits for its forward.
    var timeout: TimeAmount
    /// The maximum number of connections that wait for longer than `pause`. A waiting database session may hold locks.
    var limit: Int
    /// Called when a connection is reset because of `limit`.
    var onLimit: () -> Void = {}
    /// For a network listener: gets the new streams instead of `onNew`.
    var onTarget: ((TargetDialRequest) -> Void)?
    private var entries: [ResumptionID: Entry] = [:]
    /// Connections that ended before their forward was heard, but whose service may have got early bytes.
    private var usedEarlyBytes = RecentIDs()
    /// Connections that a forward was told do not exist. It starts over, so they must not begin late.
    private var disowned = RecentIDs()
    /// Connections that have ended in order. A forward that has missed the last frame must not report a loss.
    private var completed: RecentIDs = RecentIDs(generationSize: 1024)
    /// Connections that have carried bytes, and then ended in another way.
    private var cutShort: RecentIDs = RecentIDs(generationSize: 1024)
    private var lateCount = 0
    private var isDraining = false
    /// Runs while the connections from before the drain still resume.
    private var drainTimer: Timer?
    private let onNew: (Connection, StreamAuditHeader?) -> Void

    /// - Parameter onNew: serves a new connection, as UpstreamTunnelsHandler.tunnels(_:didAccept:header:) does.
    init(
        of endpoint: String, on loop: EventLoop, timeout: TimeAmount, limit: Int,
        onNew: @escaping (Connection, StreamAuditHeader?) -> Void
    ) {
        self.endpoint = endpoint
        self.loop = loop
        self.timeout = timeout
        self.limit = limit
        self.onNew = onNew
    }

    /// Reads what the node has put in front of a new stream. Call it when the session hands the stream over.
    func take(_ stream: Connection, hasHeader: Bool, hasPreamble: Bool) {
        stream.holdAcceptance()
        stream.handler = PreambleReader(hasHeader: hasHeader, hasPreamble: hasPreamble) { [unowned self] in
            take($0, $1, $2)
        }
        stream.startReading()
    }

    private func take(_ stream: Connection, _ header: StreamAuditHeader?, _ preamble: StreamPreamble) {
        switch preamble {
        case .begins(let id, _) where !mayBegin(id): stream.abort()
        case .plain where onTarget != nil: request(stream, header) { stream }
        case .begins(let id, let first) where onTarget != nil:
            request(stream, header) { [weak self] in
                // Connecting to the target takes time.
                if self?.mayBegin(id) == true { return self?.begin(stream, id, first) }
                stream.abort()
                return nil
            }
        case .plain:
            stream.stopReading()
            stream.handler = nil
            onNew(stream, header)
            if stream.handler == nil { stream.abort() }
        case .begins(let id, let first):
            guard let connection = begin(stream, id, first) else { return }
            onNew(connection, header)
            if connection.handler == nil { connection.abort() }
        case .continues(let ticket):
            stream.accept()
            resume(ticket, on: stream)
        }
    }

    /// False if the service could otherwise get the client's first bytes twice.
    private func mayBegin(_ id: ResumptionID) -> Bool {
        !disowned.contains(id) && !usedEarlyBytes.contains(id) && !completed.contains(id)
            && entries[id]?.connection.hasUnconfirmedEarlyBytes != true
    }

    private func request(_ stream: Connection, _ header: StreamAuditHeader?, open: @escaping () -> Connection?) {
        guard let header else { return stream.abort() }
        stream.stopReading()
        onTarget?(TargetDialRequest(header: header, stream: stream, open: open))
    }

    private func begin(_ stream: Connection, _ id: ResumptionID, _ first: [UInt8]) -> Connection? {
        repeatOpening(of: id, on: stream)
        guard entries[id] == nil else { return nil }

        guard let resumable = try? ResumableConnection.start(on: stream, first: first) else {
            stream.abort()
            return nil
        }
        resumable.learn(from: endpoint)
        entries[id] = Entry(connection: resumable, isFinal: isDraining)
        resumable.onLoss = { [weak self, unowned resumable] _ in
            if let self { wait(for: id) } else { resumable.giveUp(.expired) }
        }
        resumable.onUnconfirmedEarlyBytes = { [weak self] in self?.usedEarlyBytes.insert(id) }
        resumable.onClose = { [weak self, unowned resumable] in
            if resumable.isCompleted { self?.completed.insert(id) }
            if resumable.isCutShort { self?.cutShort.insert(id) }
            self?.stopWaiting(id)
            self?.entries[id] = nil
        }
        if isDraining { resumable.leave() }
        return resumable.connection
    }

    /// If a tunnel fails before the node gets our acceptance, the node repeats the opening with the same id. A resumed
    /// tunnel may also bring the first opening after the second. We cannot tell which one the forward has got, so the
    /// connection moves to the last one, and keeps its service. If that one is stale, the forward resumes.
    private func repeatOpening(of id: ResumptionID, on stream: Connection) {
        guard let entry = entries[id] else { return }
        let isInDoubt: Bool = entry.latest == 0 && !entry.connection.hasHeardPeer
        guard isInDoubt, entry.hasMetSilence || entry.timer != nil else { return stream.abort() }

        if entry.connection.isAccepted {
            stream.accept()
            return move(id, entry, to: stream)
        }

        // No byte has passed yet. We begin anew, so that the node can still try another agent if the dial fails.
        entries[id] = nil
        entry.connection.onLoss = { _ in }
        entry.connection.onClose = {}
        entry.connection.giveUp(.forgotten)
    }

    func tunnelDidFallSilent() {
        for (id, entry) in entries where !entry.connection.hasHeardPeer { entries[id]?.hasMetSilence = true }
    }

    private func resume(_ ticket: ResumptionTicket, on stream: Connection) {
        guard let entry = entries[ticket.id] else {
            if !ticket.isFarewell { disowned.insert(ticket.id) }
            if usedEarlyBytes.contains(ticket.id) { return ResumableConnection.refuse(stream, as: .usedEarlyBytes) }
            return ResumableConnection.refuse(stream, as: completed.contains(ticket.id) ? .completed : .unknown)
        }
        guard ticket.attempt > entry.latest else { return stream.abort() }
        entries[ticket.id]?.latest = ticket.attempt
        // The entry may stem from a stale opening, and the forward's position from another connection to the service.
        if !entry.connection.hasHeardPeer, cutShort.contains(ticket.id) {
            disowned.insert(ticket.id)
            entry.connection.giveUp(.forgotten)
        }
        move(ticket.id, entry, to: stream)
    }

    private func move(_ id: ResumptionID, _ entry: Entry, to stream: Connection) {
        guard !stream.isClosing else { return }
        entries[id]?.timer = nil
        stopWaiting(id)
        entry.connection.resume(on: stream)
    }

    private func wait(for id: ResumptionID) {
        guard let connection = entries[id]?.connection else { return }
        guard entries[id]?.isFinal == false, timeout > .zero else { return connection.giveUp(.expired) }
        let timer = Timer(on: loop) { [unowned self] in timerDidFire(id) }
        timer.arm(min(timeout, Self.pause))
        entries[id]?.timer = timer
    }

    private func timerDidFire(_ id: ResumptionID) {
        guard let entry = entries[id] else { return }
        let timeout = isDraining ? min(timeout, EndpointSessionStateMachine.drainResumeTimeout) : timeout
        // A forward that was never heard may not know that the agent has accepted its connection.
        guard timeout > Self.pause, !entry.isLate, entry.connection.hasHeardPeer else {
            return entry.connection.giveUp(.expired)
        }
        guard lateCount < limit else {
            onLimit()
            return entry.connection.giveUp(.crowded)
        }
        entry.timer?.arm(timeout - Self.pause)
        entries[id]?.isLate = true
        lateCount += 1
    }

    /// Whether connections wait for their forwards.
    var areAwaited: Bool { entries.values.contains { $0.timer != nil } }

    /// Resets the connections that wait for their forwards.
    func abortWaiting() {
        for entry in Array(entries.values) where entry.timer != nil { entry.connection.giveUp(.forgotten) }
    }

    private func stopWaiting(_ id: ResumptionID) {
        if entries[id]?.isLate == true { lateCount -= 1 }
        entries[id]?.isLate = false
    }

    /// The open connections resume for this much longer, with a short timeout. New ones do not.
    func drain(for time: TimeAmount) {
        guard time > .zero, !isDraining, !entries.isEmpty else { return close() }
        isDraining = true
        drainTimer = Timer(on: loop) { [unowned self] in close() }
        drainTimer?.arm(time)
        for entry in Array(entries.values) {
            if entry.isLate { entry.connection.giveUp(.expired) } else { entry.connection.drain() }
        }
    }

    /// No more streams arrive. Ends the connections that wait for their forwards, and tells the other forwards that
    /// they cannot return.
    func close() {
        isDraining = true
        drainTimer = nil
        for (id, entry) in entries {
            entries[id]?.isFinal = true
            if entry.timer == nil { entry.connection.leave() } else { entry.connection.giveUp(.expired) }
        }
    }
}

/// Remembers at least the last `generationSize` ids.
private struct RecentIDs {
    private let generationSize: Int
    private var current: Set<ResumptionID> = []
    private var previous: Set<ResumptionID> = []

    init(generationSize: Int = 8192) { self.generationSize = generationSize }

    func contains(_ id: ResumptionID) -> Bool { current.contains(id) || previous.contains(id) }

    mutating func insert(_ id: ResumptionID) {
        if current.count >= generationSize { previous = exchange(&current, with: []) }
        current.insert(id)
    }
}

/// The handler of a stream until its preamble has arrived.
private final class PreambleReader: ConnectionHandler {
    typealias Completion = (Connection, StreamAuditHeader?, StreamPreamble) -> Void

    private let hasHeader: Bool
    private let hasPreamble: Bool
    private let onPreamble: Completion

    init(hasHeader: Bool, hasPreamble: Bool, _ onPreamble: @escaping Completion) {
        self.hasHeader = hasHeader
        self.hasPreamble = hasPreamble
        self.onPreamble = onPreamble
    }

    func connection(_ connection: Connection, didRead bytes: UnsafeRawBufferPointer) -> Int {
        guard hasHeader else { return readPreamble(connection, bytes, from: 0, nil) }
        switch StreamAuditHeader.parse(bytes) {
        case .needsMore: return 0
        case .malformed:
            connection.abort()
            return bytes.count
        case .complete(let header, let count): return readPreamble(connection, bytes, from: count, header)
        }
    }

    private func readPreamble(
        _ connection: Connection, _ bytes: UnsafeRawBufferPointer, from start: Int, _ header: StreamAuditHeader?
    ) -> Int {
        let rest = UnsafeRawBufferPointer(rebasing: bytes[start...])
        switch hasPreamble ? StreamPreamble.read(rest) : .complete(.plain, count: 0) {
        case .needsMore: return 0
        case .malformed:
            connection.abort()
            return bytes.count
        case .complete(let preamble, let count):
            onPreamble(connection, header, preamble)
            return start + count
        }
    }

    func connectionDidClose(_ connection: Connection, error: EngineError?) {}
}
