// SPDX-License-Identifier: MIT
// A free loopback port for a child process. A socket stays bound to it without listening, so the system selects it for
// no other TCP socket. On Linux, the child can still listen there.

internal import CUV

/// The reservation lasts as long as this value. Those of `Listener.probe` do not suffice here: a process keeps only
/// the latest few, and they are meant for its own listeners.
package struct ReservedPort: Sendable {
    package let address: SocketAddress
    private var socket: OpenFile?

    package init() throws(EngineError) {
        var any = SocketAddress(host: "127.0.0.1", port: 0)!.raw
        var bound = cuv_address()
        let descriptor = cuv_listen_reserve(&any, &bound)
        try EngineError.check(descriptor)

        address = SocketAddress(bound)
        socket = OpenFile(owning: descriptor)
    }

    /// Lets the child listen. On Darwin this ends the reservation, so reserve all of the child's ports first.
    package mutating func allowListener() {
        if !cuv_listen_shares_reserved_port() { socket = nil }
    }

    /// Reserves a TCP port whose number is also free for UDP at the moment.
    package static func alsoFreeForUDP(on loop: EventLoop) throws(EngineError) -> ReservedPort {
        // Rejected ports stay reserved, so that each attempt gets a new one.
        var rejected: [ReservedPort] = []
        defer { withExtendedLifetime(rejected) {} }

        while true {
            let port = try ReservedPort()
            do {
                try Datagram.bind(at: port.address, on: loop, onPacket: { _, _ in }).close()
                return port
            } catch {
                guard error == .addressInUse else { throw error }
                rejected.append(port)
            }
        }
    }
}
