// SPDX-License-Identifier: MIT
// Detects that the host name of a service has moved to other addresses. Loop-confined.

import PikoCore
import PikoEngine

/// Only a dial resolves a name, so a pool that reuses its connections would stay with a machine that the name has left.
/// While the pool keeps connections, this watch resolves the name at intervals. A lookup that fails changes nothing.
final class ServiceAddressWatch {
    private static let interval: TimeAmount = .seconds(20)
    private static let maxAddresses: Int = 128

    private let service: HostPort
    private let loop: EventLoop
    /// The addresses of the last lookup, and those that were dialed since.
    private var listed: Set<SocketAddress> = []
    /// Until an address is removed, connections need no check, which costs a system call.
    private var hasMoved: Bool = false
    private var nextLookup: Deadline
    private var timer: Timer?
    private var resolver: Resolver?
    /// Called after each lookup. Call `schedule` for another one.
    var onLookup: () -> Void = {}

    /// nil if the host is an address, a Unix socket or localhost.
    init?(host: String, port: UInt16, on loop: EventLoop) {
        guard SocketAddress(host: host, port: port) == nil, !host.hasPrefix("/"), host != "localhost" else {
            return nil
        }
        service = HostPort(host: host, port: port)
        self.loop = loop
        nextLookup = loop.now + Self.interval
        timer = Timer(on: loop) { [unowned self] in resolve() }
    }

    func didConnect(to address: SocketAddress?) {
        if let address, listed.count < Self.maxAddresses { listed.insert(address) } else { hasMoved = true }
    }

    func isUnlisted(_ address: @autoclosure () -> SocketAddress?) -> Bool {
        hasMoved && address().map(listed.contains) == false
    }

    /// Call it whenever the pool keeps a connection.
    func schedule() {
        guard resolver == nil, timer?.isArmed == false else { return }
        timer?.arm(max(nextLookup, loop.now) - loop.now)
    }

    func stop() {
        timer = nil
        resolver.take()?.cancel()
    }

    private func resolve() {
        nextLookup = loop.now + Self.interval
        resolver = Resolver.resolve(host: service.host, port: service.port, on: loop) { [weak self] result in
            guard let self else { return }
            resolver = nil
            if case .success(let addresses) = result {
                hasMoved = hasMoved || !listed.isSubset(of: addresses)
                listed = Set(addresses)
            }
            onLookup()
        }
    }
}
