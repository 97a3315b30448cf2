// SPDX-License-Identifier: MIT
// Resolves the addresses of peers for packets: "host:port", where the host may be a name that a node advertises.
// Gossip's loop only. Packets to a name that is still being resolved are dropped; the next gossip round sends new ones.
// The table is limited in size, because peers supply the addresses.

import PikoCore
import PikoEngine

/// The numeric addresses of peers. Loop-confined.
final class GossipRoutes {
    private struct Route {
        var address: SocketAddress?
        /// When the name is resolved again; never for a numeric address.
        var expiry: Deadline
        var isResolving = false
    }

    private static let capacity = 4096
    private static let lifetime: TimeAmount = .seconds(30)
    /// Time before a failed lookup is repeated.
    private static let pause: TimeAmount = .seconds(1)

    private let loop: EventLoop
    private let lookups: PeerLookups
    private var routes: [String: Route] = [:]

    init(loop: EventLoop, lookups: PeerLookups) {
        self.loop = loop
        self.lookups = lookups
    }

    /// The address to send to now; nil if it is not known yet.
    func address(of text: String) -> SocketAddress? {
        if let route = routes[text] {
            if route.expiry <= loop.now { resolve(text) }
            return route.address
        }
        guard let hostPort = HostPort(text) else { return nil }
        if routes.count >= Self.capacity { routes.removeAll() }
        let numeric = SocketAddress(host: hostPort.host, port: hostPort.port)
        routes[text] = Route(address: numeric, expiry: numeric == nil ? .distantPast : .distantFuture)
        if numeric == nil { resolve(text) }
        return numeric
    }

    private func resolve(_ text: String) {
        guard routes[text]?.isResolving == false, let hostPort = HostPort(text) else { return }
        routes[text]?.isResolving = lookups.resolve(host: hostPort.host, port: hostPort.port, on: loop) { [weak self] in
            self?.resolved(text, $0)
        }
    }

    private func resolved(_ text: String, _ result: Result<[SocketAddress], EngineError>) {
        guard routes[text] != nil else { return }
        routes[text]?.isResolving = false
        routes[text]?.expiry = loop.now + Self.pause
        guard case .success(let addresses) = result else { return }
        routes[text]?.address = addresses.first
        routes[text]?.expiry = loop.now + Self.lifetime
    }
}
