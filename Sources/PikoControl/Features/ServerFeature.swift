// SPDX-License-Identifier: MIT
// The seam for optional features of the server. A feature is a module that the server does not import: it gets a
// narrow host and registers hooks. PikoApp has the list. Everything here lives on the control loop, unless it says
// otherwise.

import PikoCore
import PikoEngine

package protocol ServerFeature: AnyObject {
    /// Called once, before any port opens.
    func register(in hooks: inout ServerHooks)
    func stop()
}

/// The features of a program. Any thread.
package struct FeatureList: Sendable {
    package typealias Factory = @Sendable (any ServerHost) -> any ServerFeature

    private let entries: [(name: String, make: Factory)]

    /// Peers learn the names by gossip.
    package init(_ entries: [(name: String, make: Factory)]) { self.entries = entries }

    var names: [String] { entries.map(\.name) }

    func make(on host: any ServerHost) -> [any ServerFeature] { entries.map { $0.make(host) } }
}

/// What features add to the server.
package struct ServerHooks {
    package var routes: [FeatureRoute] = []
    /// Asked at the admission of each tunnel and client with a tenant, and again after `recheckAccess`.
    package var tenants: (any TenantSource)?
}

/// A route of the admin port.
package struct FeatureRoute {
    package enum Handler {
        /// Calls `answer` once.
        case page((_ request: AdminRequest, _ answer: @escaping (HTTPResponse) -> Void) -> Void)
        /// Returns a refusal, or keeps the stream and sends in later loop turns.
        case events((EventStream) -> HTTPResponse?)
    }

    let method: KnownMethod
    private let path: [String]
    let action: AdminAction?
    let handler: Handler

    /// - Parameters:
    ///   - path: its segments; `*` matches any.
    ///   - action: what the caller must be allowed to do; nil if the route needs no token.
    package init(_ method: KnownMethod, _ path: [String], needs action: AdminAction?, _ handler: Handler) {
        (self.method, self.path, self.action, self.handler) = (method, path, action, handler)
    }

    func matches(_ other: [String]) -> Bool { path.elementsEqual(other) { $0 == "*" || $0 == $1 } }
}

/// What the server does for a feature.
package protocol ServerHost {
    var loop: EventLoop { get }
    var configuration: ServerConfiguration { get }
    var audit: Log { get }
    /// False while the node starts or drains.
    var isServing: Bool { get }

    var table: NodeTable { get }
    /// Whether the node has the entries of its cluster, or is its first node.
    var hasReadTable: Bool { get }
    /// Why peers would not get an entry; nil if they would.
    var tableObstacle: String? { get }
    /// Writes an entry, and waits for the disk and for the peers.
    func publish(_ kind: String, _ name: String, value: String, _ completion: @escaping (TableBroadcast.End) -> Void)
    /// The peers that do not announce a feature, including unreachable ones.
    func peers(without feature: String) -> [String]
    /// Lists such a peer as a problem, for some seconds.
    func report(_ peer: String, lacks feature: String)

    func isRevoked(_ name: String) -> Bool
    /// Ends the tunnels and clients that are no longer permitted. The closure can be called on any thread.
    var recheckAccess: @Sendable () -> Void { get }

    /// The selected endpoints that have an agent on any node.
    func servedEndpoints(where isWanted: (String) -> Bool) -> [String]
    /// The agents that served a selected endpoint before and are not revoked, as the shared table remembers them.
    func formerAgents(where isWanted: (String) -> Bool) -> [FleetAgent]
    /// All agents of the cluster, including offline ones, and the peers that have not answered. Peers check the
    /// token of the request.
    func fleet(for request: AdminRequest, _ completion: @escaping ([FleetAgent], _ silent: [String]) -> Void)
    /// The connected agents of each active node. `completion` runs in a later loop turn.
    /// - Parameter stamps: those of the last reports, by node.
    func onlineAgents(
        for request: AdminRequest, since stamps: [String: String], _ completion: @escaping ([AgentReport]) -> Void)
}
