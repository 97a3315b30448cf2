// SPDX-License-Identifier: MIT
// Directories with instant gossip, in virtual time.

@testable import PikoCore
@testable import PikoDirectory

struct DirectoryCluster {
    var now = WallTime(unixSeconds: 1_000_000)
    var nodes: [String: EndpointDirectory] = [:]
    /// The departures that each node publishes, and how many were ever sent.
    var keys: [String: [String: String]] = [:]
    var sentKeys = 0
    private var members: [String: NodeStatus] = [:]
    private var tunnels: [(id: TunnelID, node: String, endpoint: String, agent: String)] = []
    private var lastSession: UInt64 = 0

    init(size: Int) {
        for number in 0..<size { join("n\(number)") }
    }

    mutating func join(_ id: String) {
        nodes[id] = EndpointDirectory(localID: id)
        set(id, to: .active)
        for (node, texts) in keys {
            for (endpoint, text) in texts {
                nodes[id]?.handle(.departure(node: node, endpoint: endpoint, text), now: now)
            }
        }
    }

    mutating func kill(_ id: String) {
        nodes[id] = nil
        keys[id] = nil
        set(id, to: .unreachable)
    }

    private mutating func set(_ id: String, to status: NodeStatus) {
        members[id] = status
        broadcast(.members(members.map { .init(id: $0, status: $1, address: $0) }))
    }

    private mutating func broadcast(_ event: EndpointDirectory.Event, except sender: String = "") {
        for id in Array(nodes.keys) where id != sender { nodes[id]?.handle(event, now: now) }
    }

    mutating func connect(_ agent: FleetAgent, at endpoint: String, to node: String, health: ServiceHealth = .healthy) {
        lastSession += 1
        let id = TunnelID(loop: 0, session: lastSession)
        tunnels.append((id, node, endpoint, agent.id))
        change(endpoint, on: node, with: .tunnelOpened(id, endpoint: endpoint, agent: agent))
        change(endpoint, on: node, with: .tunnelChanged(id, endpoint: endpoint, .serving(health)))
    }

    mutating func disconnect(_ agent: String) {
        while let index = tunnels.firstIndex(where: { $0.agent == agent }) {
            let (id, node, endpoint, _) = tunnels.remove(at: index)
            change(endpoint, on: node, with: .tunnelChanged(id, endpoint: endpoint, .closed(.stopped)))
        }
    }

    private mutating func change(_ endpoint: String, on node: String, with event: EndpointDirectory.Event) {
        let old = nodes[node]?.localGossipAttributes(of: endpoint) ?? []
        nodes[node]?.handle(event, now: now)
        let new = nodes[node]?.localGossipAttributes(of: endpoint) ?? []

        let count = tunnels.count { $0.node == node && $0.endpoint == endpoint }
        broadcast(.tunnels(node: node, endpoint: endpoint, count: count))
        for mark in old.symmetricDifference(new) {
            broadcast(.mark(node: node, endpoint: endpoint, mark, isSet: new.contains(mark)))
        }
    }

    mutating func run(seconds: Int) {
        for _ in 0..<seconds {
            now = now + .seconds(1)
            for id in nodes.keys.sorted() {
                for case .publish(let endpoint, let text) in nodes[id]?.handle(.tick, now: now) ?? [] {
                    keys[id, default: [:]][endpoint] = text
                    if text != nil { sentKeys += 1 }
                    broadcast(.departure(node: id, endpoint: endpoint, text), except: id)
                }
            }
        }
    }
}
