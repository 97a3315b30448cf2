// SPDX-License-Identifier: MIT
// Ends the waiting requests and the silent connections of peers that stay unreachable. A machine that loses its power
// sends no reset, and TCP would wait for minutes. Sessions between nodes have pings instead. Loop-confined.

import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime

/// A connection to or from another node.
struct PeerConnection {
    let node: String
    let connection: Connection
    /// Whether this node is sending a body, so that TCP acknowledgements are the only sign of life to expect. At other
    /// times they prove nothing: the kernel also sends them for a frozen process.
    let isSending: Bool
}

final class SilentPeerReaper {
    private static let interval: TimeAmount = .milliseconds(250)

    private unowned let server: ServerLoop
    /// The peers that have just become unreachable, and still have time to respond.
    private var suspects: [String: (until: Deadline, pool: ConnectionPool?)] = [:]
    /// The other unreachable peers that still have connections.
    private var unreachable: Set<String> = []
    private var timer: Timer?

    init(server: ServerLoop) { self.server = server }

    /// - Parameter status: nil if the peer was removed.
    func nodeDidChange(_ id: String, status: NodeStatus?, pool: ConnectionPool?) {
        guard let status else { return }
        unreachable.remove(id)
        suspects[id] = status == .unreachable ? (server.loop.now + FailoverTiming.refutationTime, pool) : nil
        if timer == nil { schedulePoll() }
    }

    func stop() {
        suspects = [:]
        unreachable = []
        timer = nil
    }

    private func schedulePoll() {
        timer = suspects.isEmpty && unreachable.isEmpty ? nil : Timer(on: server.loop) { [unowned self] in poll() }
        timer?.arm(Self.interval)
    }

    private func poll() {
        for (id, suspect) in suspects where suspect.until <= server.loop.now {
            suspects[id] = nil
            unreachable.insert(id)
            if let pool = suspect.pool { server.proxy.giveUp(on: pool) }
        }
        if !unreachable.isEmpty { abortSilentConnections() }
        schedulePoll()
    }

    private func abortSilentConnections() {
        var links = server.relays.values.compactMap(\.peer).filter { unreachable.contains($0.node) }
        server.proxy.forEachConnection { client in
            if let link = PeerConnection(incoming: client), unreachable.contains(link.node) { links.append(link) }
            if let link = PeerConnection(outgoing: client), unreachable.contains(link.node) { links.append(link) }
        }

        // Only gossip may have failed, so a connection that carries bytes stays.
        let silent = links.filter { $0.connection.silence(countsAcks: $0.isSending) >= FailoverTiming.maxPeerSilence }
        for (node, aborted) in Dictionary(grouping: silent, by: \.node) {
            server.proxy.log.peer(.warn, "aborted silent connections of an unreachable node") {
                $0.add("node_id", node)
                $0.add("connections", aborted.count)
                if let peer = server.node.cluster.node(node) { $0.add("addr", peer.proxyAddress) }
            }
        }
        for link in silent { link.connection.abort() }

        unreachable = Set(links.map(\.node))
    }
}
