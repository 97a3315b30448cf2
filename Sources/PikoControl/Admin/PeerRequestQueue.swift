// SPDX-License-Identifier: MIT
// Limits the concurrent requests to the admin ports of peers. A plain value.

/// Requests beyond the limits wait in the order of their arrival. One peer gets only a part of the connections, so a
/// frozen peer does not delay the others. If a request fails, those that wait for the same peer fail with it. So a
/// waiting request needs no timer.
struct PeerRequestQueue<Request> {
    struct Actions {
        var send: [Request] = []
        var fail: [Request] = []
    }

    static var maxOpen: Int { 64 }
    static var maxOpenPerPeer: Int { 16 }
    static var maxWaiting: Int { 1_024 }

    private var open: [String] = []
    private var waiting: [(peer: String, request: Request)] = []

    /// The admin port then refuses new lists. Those that it has accepted still reach all peers.
    var isFull: Bool { waiting.count >= Self.maxWaiting }

    mutating func enqueue(_ request: Request, to peer: String) -> Actions {
        guard hasRoom(for: peer) else {
            waiting.append((peer, request))
            return Actions()
        }
        open.append(peer)
        return Actions(send: [request])
    }

    mutating func finishRequest(to peer: String, hasResponse: Bool) -> Actions {
        assert(open.contains(peer), "only a request that was sent can finish")
        if let index = open.firstIndex(of: peer) { open.remove(at: index) }

        var actions = Actions()
        if !hasResponse {
            actions.fail = waiting.filter { $0.peer == peer }.map(\.request)
            waiting.removeAll { $0.peer == peer }
        }
        if let index = waiting.firstIndex(where: { hasRoom(for: $0.peer) }) {
            let next = waiting.remove(at: index)
            open.append(next.peer)
            actions.send = [next.request]
        }
        return actions
    }

    private func hasRoom(for peer: String) -> Bool {
        open.count < Self.maxOpen && open.count { $0 == peer } < Self.maxOpenPerPeer
    }
}
