// SPDX-License-Identifier: MIT
// Aborts the silent connections to and from peers that are unreachable. A machine that loses its power sends no reset,
// and TCP would wait for minutes. Sessions between nodes are not checked here: they have pings. Loop-confined.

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
    /// A connection is aborted only after this much silence, because gossip may wrongly report a peer as unreachable.
    private static let maxSilence: TimeAmount = .seconds(5)
    private static let interval: TimeAmount = .milliseconds(250)

    private unowned let server: ServerLoop
    /// The unreachable peers that still have connections.
    private var unreachable: Set<String> = []
    private var timer: Timer?

    init(server: ServerLoop) { self.server = server }

    /// - Parameter status: nil if the peer was removed.
    func nodeDidChange(_ id: String, status: NodeStatus?) {
        guard let status else { return }
        unreachable.remove(id)
        guard status == .unreachable else { return }
        unreachable.insert(id)
        abortSilentConnections()
    }

    func stop() {
        unreachable = []
        timer = nil
    }

    private func abortSilentConnections() {
        var links = server.relays.values.compactMap(\.peer).filter { unreachable.contains($0.node) }
        server.proxy.forEachConnection { client in
            if let link = client.connectionFromPeer, unreachable.contains(link.node) { links.append(link) }
            if let link = client.connectionToPeer, unreachable.contains(link.node) { links.append(link) }
        }

        let silent = links.filter { $0.connection.silence(countsAcks: $0.isSending) >= Self.maxSilence }
        for (node, aborted) in Dictionary(grouping: silent, by: \.node) {
            server.proxy.log.peer(.warn, "aborted silent connections of an unreachable node") {
                $0.add("node_id", node)
                $0.add("connections", aborted.count)
            }
        }
        for link in silent { link.connection.abort() }

        unreachable = Set(links.map(\.node))
        timer = unreachable.isEmpty ? nil : Timer(on: server.loop) { [unowned self] in abortSilentConnections() }
        timer?.arm(Self.interval)
    }
}
