// SPDX-License-Identifier: MIT
// The DNS server of `piko forward network`, over UDP and TCP. It answers only intercepted sockets. Loop-confined.

import PikoCore
import PikoEngine
import PikoProxy

final class NameServer: ConnectionHandler {
    typealias Call = SocketInterceptor.Call

    private let interceptor: SocketInterceptor
    private let answer: (DNSQuery) -> DNSQuery.Answer
    private var udp: (socket: Datagram, address: SocketAddress)?
    private var tcp: (listener: Listener, address: SocketAddress)?
    private var connections: [ObjectIdentifier: Connection] = [:]
    /// The call that has named each socket's own server.
    private var clients: RecentValues<SocketInterceptor.SocketID, Call> = RecentValues(capacity: 8192)
    /// Not without the kernel's udp_diag. An answer grants nothing, so all packets then get one.
    private var canIdentifyPackets: Bool = false

    init(interceptor: SocketInterceptor, answer: @escaping (DNSQuery) -> DNSQuery.Answer) {
        self.interceptor = interceptor
        self.answer = answer
    }

    func listen(on loop: EventLoop) throws(EngineError) {
        let any: SocketAddress = SocketAddress(AddressAndPort(address: StandInAddresses.nameServer, port: 0))
        let socket: Datagram = try Datagram.bind(at: any, on: loop) { [unowned self] in receive($0, from: $1) }
        let address: SocketAddress = socket.address ?? any
        udp = (socket, address)
        canIdentifyPackets = interceptor.socket(at: address, sendingTo: address, isUDP: true) != nil

        let listener: Listener = try Listener.listen(at: any, shared: false, on: loop) { [unowned self] in accept($0) }
        tcp = (listener, listener.address ?? any)
    }

    func close() {
        udp.take()?.socket.close()
        tcp?.listener.close()
        tcp = nil
        for connection in Array(connections.values) { connection.abort() }
    }

    // MARK: Calls

    /// Returns the error with which the call has failed instead.
    func redirect(_ call: Call, isUDP: Bool) -> EngineError? {
        guard let address = isUDP ? udp?.address : tcp?.address else {
            interceptor.fail(call, with: SocketInterceptor.connectionRefused)
            return nil
        }
        let isOverwritten: Bool = NumericAddress(call.address) == StandInAddresses.nameServer
        if !isOverwritten || clients[call.socket] == nil { clients[call.socket] = call }
        return interceptor.redirect(call, to: address)
    }

    /// The socket now sends to another peer.
    func forget(_ socket: SocketInterceptor.SocketID) {
        if clients[socket] != nil { clients[socket] = nil }
    }

    func passReceive(_ call: Call) {
        guard let sent = clients[call.socket], let udp else { return interceptor.pass(call) }
        interceptor.pass(call, asReplyTo: sent, redirectedTo: udp.address)
    }

    // MARK: Queries

    private func response(to message: UnsafeRawBufferPointer) -> [UInt8]? {
        DNSQuery(message).map { $0.response(with: answer($0)) }
    }

    private func isClient(at sender: SocketAddress?, sendingTo local: SocketAddress?, isUDP: Bool) -> Bool {
        guard let sender, let local else { return false }
        return interceptor.socket(at: sender, sendingTo: local, isUDP: isUDP).flatMap { clients[$0] } != nil
    }

    private func receive(_ packet: UnsafeRawBufferPointer, from sender: SocketAddress) {
        guard !canIdentifyPackets || isClient(at: sender, sendingTo: udp?.address, isUDP: true) else { return }
        response(to: packet)?.withUnsafeBytes { _ = udp?.socket.send($0, to: sender) }
    }

    private func accept(_ connection: Connection) {
        guard isClient(at: connection.peerAddress, sendingTo: tcp?.address, isUDP: false) else {
            return connection.abort()
        }
        connections[ObjectIdentifier(connection)] = connection
        connection.handler = self
        connection.setKeptLimit(2 + Int(UInt16.max))
        connection.startReading()
    }

    /// Over TCP, each message follows its length (RFC 1035 4.2.2).
    func connection(_ connection: Connection, didRead bytes: UnsafeRawBufferPointer) -> Int {
        var start: Int = 0
        while bytes.count - start >= 2 {
            let end: Int = start + 2 + Int(bytes[start]) << 8 + Int(bytes[start + 1])
            guard end <= bytes.count else { break }
            guard let response = response(to: UnsafeRawBufferPointer(rebasing: bytes[(start + 2)..<end])),
                connection.queued < Int(UInt16.max)
            else {
                connection.abort()
                return bytes.count
            }

            let length: [UInt8] = [UInt8(response.count >> 8), UInt8(truncatingIfNeeded: response.count)]
            (length + response).withUnsafeBytes { _ = connection.write($0) }
            start = end
        }
        return start
    }

    func connectionDidEnd(_ connection: Connection) { connection.close() }

    func connectionDidClose(_ connection: Connection, error: EngineError?) {
        connections[ObjectIdentifier(connection)] = nil
    }
}

extension AddressAndPort {
    init(_ address: SocketAddress) { self.init(address: NumericAddress(address), port: address.port) }
}

extension SocketAddress {
    init(_ destination: AddressAndPort) {
        self.init(high: destination.address.high, low: destination.address.low, port: destination.port)
    }
}
