// SPDX-License-Identifier: MIT
// Decides which node answers a request to the admin port, and with which page. Pure.

/// A page of a node's admin port.
enum AdminPage: Equatable {
    case health, ready, metrics, login, overview, problems, endpoints, agents, clusterNodes, gossipNodes
    /// The agents of all nodes, and those that were here before.
    case allAgents
    /// One row for each agent of the cluster, and this node's part of these rows.
    case fleet, fleetParts
    /// What the node knows about a name that was locked out.
    case visitors
    /// Those who are locked out, and an order about one of them.
    case revoked, revocation(String)
    /// An order that two devices swap their names.
    case names(String)
    /// The path routes without an agent, and the release of one.
    case routes, release(String)
    /// An order that an unreachable node is no problem any more.
    case dismissal(String)
    /// The id `local` stands for this node.
    case clusterNode(String)
    case gossipNode(String)

    init?(_ path: [String]) {
        switch path.count {
        case 1: self.init(root: path[0])
        case 2 where path == ["status", "overview"]: self = .overview
        case 2 where path == ["status", "problems"]: self = .problems
        case 2 where path == ["status", "agents"]: self = .allAgents
        case 2 where path == ["status", "fleet"]: self = .fleet
        case 2 where path == ["status", "visitors"]: self = .visitors
        case 2 where path[0] == "revoked": self = .revocation(path[1])
        case 2 where path[0] == "names": self = .names(path[1])
        case 2 where path == ["status", "routes"]: self = .routes
        case 2 where path[0] == "routes": self = .release(path[1])
        case 2 where path[0] == "dismissed": self = .dismissal(path[1])
        case 3: self.init(list: path)
        case 4 where path.starts(with: ["status", "cluster", "nodes"]): self = .clusterNode(path[3])
        case 4 where path.starts(with: ["status", "gossip", "nodes"]): self = .gossipNode(path[3])
        default: return nil
        }
    }

    private init?(root: String) {
        switch root {
        case "health": self = .health
        case "ready": self = .ready
        case "metrics": self = .metrics
        case "login": self = .login
        case "revoked": self = .revoked
        default: return nil
        }
    }

    private init?(list: [String]) {
        switch list {
        case ["status", "upstream", "endpoints"]: self = .endpoints
        case ["status", "upstream", "agents"]: self = .agents
        case ["status", "upstream", "fleet"]: self = .fleetParts
        case ["status", "cluster", "nodes"]: self = .clusterNodes
        case ["status", "gossip", "nodes"]: self = .gossipNodes
        default: return nil
        }
    }
}

/// The node that answers a request.
enum AdminRoute: Equatable {
    case here(AdminPage)
    /// Another node, by its id.
    case node(String)
    /// No node; the text is the reason in the 404 answer.
    case nowhere(String)

    init(_ request: AdminRequest, localID: String) {
        if let id = request.forward, id != localID, !request.isOrder, AdminPage(request.path) != nil {
            // The forwarding node expected another node here. Forwarding the request again could create an endless
            // loop.
            self = request.isForwarded ? .nowhere("this node is \(localID), not \(id)") : .node(id)
        } else {
            self = AdminPage(request.path).map { .here($0) } ?? .nowhere("not found")
        }
    }
}
