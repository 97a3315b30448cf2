// SPDX-License-Identifier: MIT
// One transport of a TCP session, as `/status/sessions` shows it. Plain values, any thread.

import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime

/// What identifies a session in logs and lists.
struct SessionOrigin {
    let label: SessionLabel
    let host: NumericAddress?
    let since: WallTime
    let ticket: ResumptionTicket?
    /// Whether an earlier transport may have broken. The first move of a large transfer leaves none behind.
    let followsInterruption: Bool

    /// - Parameter waited: the time since the client's request has arrived.
    init(_ tcp: TCPClientHandshake, id: String, from host: NumericAddress?, waited: TimeAmount) {
        label = SessionLabel(target: tcp.target, id: id)
        self.host = host
        since = WallTime.now - (tcp.isResuming ? (tcp.age ?? .zero) + waited : .zero)
        ticket = tcp.ticket
        followsInterruption = tcp.isResuming && tcp.ticket?.attempt ?? 0 > (tcp.mayShare ? 0 : 1)
    }
}

struct SessionStatusRow: Sendable {
    enum State: String { case open, interrupted, ended }

    /// How long after a resumption the earlier transport can still look open: an agent's default `lost_timeout`.
    private static let detectionTime: TimeAmount = .minutes(1)

    var endpoint: String
    var node: String?
    private var id: String?
    private var subject: String?
    private var workloadSubject: String?
    private var client: NumericAddress?
    private var target: String?
    private(set) var tenant: String?
    private var agent: String?
    private(set) var agentID: String?
    private var since: WallTime?
    private var received: UInt64?
    private var sent: UInt64?
    var state = State.open

    /// The same for all transports of a resumable session; nil before `addingKey`.
    private(set) var key: String?
    private(set) var attempt: UInt64 = 0
    /// Only for this node's resumable sessions. The id is a secret.
    private(set) var resumption: (id: ResumptionID, holder: ClusterListenerID)?
    /// Until then, another node may list an earlier transport of the session.
    private(set) var supersedesUntil: Deadline = .distantPast

    init(endpoint: String) { self.endpoint = endpoint }

    init(_ open: OpenRelay, through tunnel: ServerTunnel, node: String) {
        endpoint = open.endpoint
        self.node = node
        id = open.origin.label.id
        subject = open.client.grant?.bearer.name
        workloadSubject = open.client.grant?.bearer.workload?.subject
        client = open.origin.host
        target = open.origin.label.target?.description
        tenant = tunnel.agent.tenant.isEmpty ? nil : tunnel.agent.tenant
        agent = tunnel.agent.bearer?.name ?? tunnel.agent.client.text
        agentID = tunnel.agent.processID
        since = WallTime(unixMilliseconds: open.origin.since.unixMilliseconds)
        state = tunnel.isSilent ? .interrupted : .open

        var bytes = open.relay.bytes
        if open.isResumable, let ticket = open.origin.ticket, let holder = tunnel.resumes {
            resumption = (ticket.id, holder)
            attempt = UInt64(ticket.attempt)
        }
        if attempt > 0 {
            bytes.sent &+= open.relay.earlierBytes.sent
            bytes.received &+= open.relay.earlierBytes.received
        }
        received = bytes.sent
        sent = bytes.received
        if open.origin.followsInterruption {
            supersedesUntil = open.beganAt + tunnel.agent.resumeTimeout + Self.detectionTime
        }
    }

    /// Reads `peerJSON`.
    init?(_ json: JSONValue) {
        guard let endpoint = json["endpoint_id"]?.string, let state = json["state"]?.string.flatMap(State.init),
            let start = json["since"]?.unsigned
        else { return nil }
        self.endpoint = endpoint
        self.state = state
        node = json["node_id"]?.string
        id = json["request_id"]?.string
        subject = json["subject"]?.string
        workloadSubject = json["workload_subject"]?.string
        client = json["client"]?.string.flatMap { NumericAddress($0) }
        target = json["target"]?.string
        tenant = json["tenant_id"]?.string
        agent = json["agent"]?.string
        agentID = json["agent_id"]?.string
        since = WallTime(unixMilliseconds: start)
        received = json["received"]?.unsigned
        sent = json["sent"]?.unsigned
        key = json["key"]?.string
        attempt = json["attempt"]?.unsigned ?? 0
    }

    /// Clients choose their request ids, so only the hash of the secret id tells sessions apart.
    func addingKey() -> Self {
        guard let (id, holder) = resumption else { return self }
        var row = self
        let text = ResumptionTicket(id: id, attempt: 0).fieldValue + holder.text
        row.key = Hex.encode(Digest.sha256.hash(Array(text.utf8)).prefix(16))
        return row
    }

    /// The address comes last, because formatting it is expensive.
    func matchesSearch(of list: ListQuery) -> Bool {
        list.searchTermMatches([subject, workloadSubject, endpoint, target, tenant, agent, node, id])
            || list.searchTermMatches([client?.description])
    }

    /// By endpoint, and then oldest first.
    var cursor: String {
        "\(endpoint)\n\(ListQuery.fixedWidthSortKey(since?.unixMilliseconds ?? 0))\n\(id ?? "")"
    }

    var json: JSONValue {
        let isInterrupted: JSONValue = since == nil ? .null : .flag(state == .interrupted)
        return .object(fields(since: since.map { .text(ISO8601.format($0)) }) + [("interrupted", isInterrupted)])
    }

    var peerJSON: JSONValue {
        let transport: [(String, JSONValue)] = [
            ("state", .text(state.rawValue)), ("key", key.map { .text($0) } ?? .null), ("attempt", .number(attempt)),
        ]
        return .object(fields(since: since.map { .number($0.unixMilliseconds) }) + transport)
    }

    private func fields(since: JSONValue?) -> [(String, JSONValue)] {
        func text(_ text: String?) -> JSONValue { text.map { .text($0) } ?? .null }
        func number(_ number: UInt64?) -> JSONValue { number.map { .number($0) } ?? .null }
        return [
            ("request_id", text(id)), ("subject", text(subject)), ("client", text(client?.description)),
            ("endpoint_id", .text(endpoint)), ("target", text(target)), ("tenant_id", text(tenant)),
            ("agent", text(agent)), ("agent_id", text(agentID)), ("node_id", text(node)), ("since", since ?? .null),
            ("received", number(received)), ("sent", number(sent)),
        ] + (workloadSubject.map { [("workload_subject", JSONValue.text($0))] } ?? [])
    }
}
