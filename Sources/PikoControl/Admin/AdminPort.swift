// SPDX-License-Identifier: MIT
// A port for operators, with its listeners and client connections. Control loop only. The owner provides the answers.

import PikoCore
import PikoEngine

/// The host names that an admin port answers to.
struct AdminHosts {
    let names: ServedHosts
    /// Whether they hold for `/metrics`, too. Scrapers use other names until somebody configures some.
    let coverMetrics: Bool

    /// Load balancers check the health of a node under any name.
    func admit(_ host: UnsafeRawBufferPointer, _ request: AdminRequest) -> Bool {
        request.isForProbes || !coverMetrics && request.isForMonitors || names.contains(host)
    }
}

/// Serves pages to operators. Loop-confined.
final class AdminPort {
    private static let maximumClients = 256
    /// Additional connections beyond the maximum. Each gets one answer, and only for `/health`, `/ready` or `/metrics`.
    private static let reservedClients = 256

    /// Produces the answer to a request. Must call `answer` once, on the control loop.
    typealias Respond = (_ request: AdminRequest, _ answer: @escaping (HTTPResponse) -> Void) -> Void

    private let loop: EventLoop
    let gate: TokenGate?
    let respond: Respond
    private var listeners: [Listener] = []
    private var clients: [ObjectIdentifier: AdminConnection] = [:]
    /// They take precedence over `respond`.
    var routes: [FeatureRoute] = []
    /// Decides who may operate the server; nil on ports without tokens.
    var operators: Operators?
    /// The host names that requests may use; nil for any.
    var hosts: AdminHosts?
    /// Load balancers that name the operator's address for the audit log.
    var trustedProxies = TrustedProxies()
    /// Maximum size of the body of a POST request. 0: only GET and HEAD are allowed.
    var longestBody = 0
    /// Whether a request may send its body. Others are answered without it, so that strangers use no memory.
    var admitsBody: (AdminRequest) -> Bool = { _ in true }
    /// Somebody who may not do it has tried to give an order.
    var onRefusedOrder: (_ request: AdminRequest, _ refusal: AdminRefusal, _ address: String) -> Void = { _, _, _ in }
    let refused = Counter(
        "piko_admin_requests_refused_total",
        "Requests and connections that the admin port refused, by status code.", by: ["status"])

    /// - Parameter gate: verifies tokens; nil if none are required.
    init(loop: EventLoop, gate: TokenGate? = nil, respond: @escaping Respond) {
        self.loop = loop
        self.gate = gate
        self.respond = respond
    }

    /// `tls`: nil for a port without TLS.
    func listen(at address: SocketAddress, tls: TLSPort? = nil) throws(EngineError) {
        listeners.append(
            try Listener.listen(
                at: address, tls: tls?.source,
                surplus: (.operators, { [unowned self] in
                    tls?.watch($0)
                    accept($0, isSurplus: true)
                }), on: loop
            ) { [unowned self] in
                tls?.watch($0)
                accept($0)
            })
    }

    /// The number of connections that were closed because no descriptor was left.
    var exhausted: UInt64 { listeners.refused }

    /// - Parameter isSurplus: hardly any file descriptor is left.
    private func accept(_ connection: Connection, isSurplus: Bool = false) {
        let isFull = clients.count >= Self.maximumClients + Self.reservedClients
        if isSurplus || isFull, !makeRoom(evenOfSilent: isFull), isFull {
            refused.add("503")
            return connection.abort()
        }
        // Health checks are answered even if all regular connections are in use.
        let isExtra = isSurplus || clients.count >= Self.maximumClients
        let client = AdminConnection(connection, at: self, isExtra: isExtra)
        clients[ObjectIdentifier(client)] = client
        client.start()
    }

    func didRefuse(_ status: UInt16) { refused.add(String(status)) }

    func didClose(_ client: AdminConnection) { clients[ObjectIdentifier(client)] = nil }

    /// Closes the connection that has been idle for the longest time since its last answer, of the IP address with the
    /// most such connections. Never closes one whose request is under way. Returns false if there is none to close.
    /// - Parameter evenOfSilent: also closes one that has not sent a request yet, if there is no other.
    private func makeRoom(evenOfSilent: Bool) -> Bool {
        let isSilent = { (client: AdminConnection) in evenOfSilent && client.idleSince != nil }
        guard let client = longestIdle(\.isAtRest) ?? longestIdle(isSilent) else { return false }
        refused.add("408")
        clients[ObjectIdentifier(client)] = nil
        client.abort()
        return true
    }

    private func longestIdle(_ isCandidate: (AdminConnection) -> Bool) -> AdminConnection? {
        let byAddress = Dictionary(grouping: clients.values.filter(isCandidate)) { $0.address }
        let crowd = byAddress.values.max { $0.count < $1.count } ?? []
        return crowd.min { $0.idleSince ?? .max < $1.idleSince ?? .max }
    }

    /// Stops listening and aborts all client connections.
    func end() {
        for listener in listeners { listener.close() }
        listeners = []
        for client in Array(clients.values) { client.abort() }
    }
}
