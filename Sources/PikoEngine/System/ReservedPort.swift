// SPDX-License-Identifier: MIT
// A free loopback port for a child process. A socket stays bound to it without listening, so Linux selects it for no
// other TCP socket, while the child can still listen there. On Darwin, the port is only known to have been free.

internal import CUV

/// The reservation lasts as long as this value.
package struct ReservedPort: Sendable {
    package let address: SocketAddress
    private let socket: OpenFile?

    package init() throws(EngineError) {
        var any = SocketAddress(host: "127.0.0.1", port: 0)!.raw
        var bound = cuv_address()
        var descriptor: Int32 = -1
        try EngineError.check(cuv_listen_reserve(&any, &bound, &descriptor))

        address = SocketAddress(bound)
        socket = descriptor < 0 ? nil : OpenFile(owning: descriptor)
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
