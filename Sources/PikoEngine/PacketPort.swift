// SPDX-License-Identifier: MIT
// UDP clients and services as connections: each packet has two bytes with its length in front. A port lives on one
// loop; C calls it until it is closed. The path of a packet stays in C.

internal import CUV

/// A UDP port whose clients are connections. Loop-confined.
public final class PacketPort {
    private var raw: OpaquePointer?
    private let loop: EventLoop
    private let onAccept: (Connection) -> Void

    private init(loop: EventLoop, onAccept: @escaping (Connection) -> Void) {
        self.loop = loop
        self.onAccept = onAccept
    }

    /// Listens on `address`. An unspecified IPv6 address also receives IPv4. `onAccept` receives a connection for each
    /// client, open, with reading off and without a handler; it must set a handler or close the connection.
    public static func listen(
        at address: SocketAddress, on loop: EventLoop, onAccept: @escaping (Connection) -> Void
    ) throws(EngineError) -> PacketPort {
        loop.assertCurrent()
        let port = PacketPort(loop: loop, onAccept: onAccept)
        var raw = address.raw
        var error: Int32 = 0
        let context = Unmanaged.passRetained(port)
        guard let handle = cuv_packet_listen(loop.raw, &raw, didAccept, context.toOpaque(), &error) else {
            context.release()
            throw EngineError(code: error)
        }
        port.raw = handle
        return port
    }

    /// Accepts no more clients, and aborts the connections of the others. Further calls have no effect.
    public func close() {
        guard let raw else { return }
        self.raw = nil
        cuv_packet_port_close(raw)
        Unmanaged.passUnretained(self).release()
    }

    fileprivate func accepted(_ stream: UnsafeMutablePointer<cuv_stream>, _ client: SocketAddress) {
        let connection = Connection(accepted: stream, loop: loop)
        connection.nameClient(client)
        onAccept(connection)
    }
}

private func didAccept(
    _ context: UnsafeMutableRawPointer?, _ stream: UnsafeMutablePointer<cuv_stream>?,
    _ from: UnsafePointer<cuv_address>?
) {
    Unmanaged<PacketPort>.fromOpaque(context!).takeUnretainedValue().accepted(stream!, SocketAddress(from!.pointee))
}

extension Connection {
    /// Returns a connection to the UDP service at an address. It is open and has no handler.
    public static func packets(to address: SocketAddress, on loop: EventLoop, refusals: PacketRefusals)
        throws(EngineError) -> Connection
    {
        loop.assertCurrent()
        var raw = address.raw
        var error: Int32 = 0
        let context = Unmanaged.passRetained(refusals)
        guard let stream = cuv_packet_dial(loop.raw, &raw, serviceTable, context.toOpaque(), &error) else {
            context.release()
            throw EngineError(code: error)
        }
        let connection = Connection(accepted: stream, loop: loop)
        connection.nameClient(address)
        return connection
    }

    /// The bytes that the peer has sent and got without this connection, because they took datagrams.
    public var datagramBytes: (sent: UInt64, received: UInt64) { named?.datagrams?.bytes ?? (0, 0) }

    /// Lets the node that answers this client of a `PacketPort` offer datagrams. They may reach it at this address,
    /// besides the one that it names; nil: it cannot.
    public func expectDatagrams(at node: SocketAddress?) {
        guard let stream, var raw = node?.raw, let count = countDatagrams() else { return }
        cuv_packet_expect_offer(stream, &raw, count)
    }

    /// Returns an offer of datagrams for this client of a `PacketChannel`. Send it to the peer before any packet.
    /// - Parameter address: where the peer reaches this node's port for datagrams.
    public func offerDatagrams(at address: SocketAddress) -> [UInt8]? {
        guard let stream, let count = countDatagrams() else { return nil }
        var raw = address.raw
        var offer = [UInt8](repeating: 0, count: Int(CUV_PACKET_OFFER_SIZE))
        return cuv_packet_offer(stream, &raw, count, &offer) ? offer : nil
    }

    /// Returns nil if the connection carries no packets of its own.
    private func countDatagrams() -> UnsafeMutablePointer<cuv_packet_count>? {
        guard carrier == "udp" else { return nil }
        let count = named?.datagrams ?? DatagramCount()
        named = NamedClient(address: named?.address, datagrams: count)
        return count.raw
    }
}

/// The port of a loop for encrypted datagrams to and from other processes. Clients keep it open after `close`.
public final class SealedPort {
    private let loop: EventLoop
    private var isOpen = true

    /// - Parameters:
    ///   - index: the number of this loop among those that share the port. They open it in this order.
    ///   - count: how many they are.
    public init(at address: SocketAddress, on loop: EventLoop, index: Int, of count: Int) throws(EngineError) {
        loop.assertCurrent()
        self.loop = loop
        var raw = address.raw
        let error = cuv_packet_listen_sealed(loop.raw, &raw, UInt32(index), UInt32(count))
        guard error == 0 else { throw EngineError(code: error) }
    }

    public func close() {
        if isOpen { cuv_packet_close_sealed(loop.raw) }
        isOpen = false
    }
}

/// Counts the bytes of a UDP client that take datagrams. Only the loop of its connection uses it.
final class DatagramCount: Sendable {
    nonisolated(unsafe) let raw = UnsafeMutablePointer<cuv_packet_count>.allocate(capacity: 1)

    init() { raw.initialize(to: cuv_packet_count()) }

    deinit { raw.deallocate() }

    var bytes: (sent: UInt64, received: UInt64) { (raw.pointee.sent, raw.pointee.received) }
}

/// Hears, once for each connection, that the machine of a UDP service says that nothing listens at the address.
public final class PacketRefusals {
    fileprivate let onRefusal: () -> Void

    public init(onRefusal: @escaping () -> Void) { self.onRefusal = onRefusal }
}

nonisolated(unsafe) private let serviceTable: UnsafePointer<cuv_packet_service> = permanent(
    cuv_packet_service(
        on_refused: { Unmanaged<PacketRefusals>.fromOpaque($0!).takeUnretainedValue().onRefusal() },
        on_closed: { Unmanaged<PacketRefusals>.fromOpaque($0!).release() }
    ))
