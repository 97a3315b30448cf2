// SPDX-License-Identifier: MIT
// The address of the client behind a request, which may have come through load balancers. Used for rate limits, logs,
// and services that want the PROXY protocol.

import PikoCore
import PikoEngine

/// The address of a connection's client.
final class ClientAddress {
    /// Without a port. Valid as long as this object.
    let text: UnsafeRawBufferPointer
    /// SocketAddress.network
    let network: UInt64?
    private let socket: SocketAddress?
    /// Only rules and the audit log ask for it, but they do so for each request.
    private(set) lazy var numeric = socket.flatMap { NumericAddress($0) }

    init(_ address: SocketAddress?) {
        let memory = UnsafeMutableRawBufferPointer.allocate(byteCount: 64, alignment: 1)
        text = UnsafeRawBufferPointer(rebasing: memory[..<(address?.writeHost(into: memory) ?? 0)])
        network = address?.network
        socket = address
    }

    deinit { text.deallocate() }
}

extension ClientConnection {
    /// The client's address if a trusted proxy sent the request on this connection; nil if the peer is the client.
    var addressBehindProxy: SocketAddress? {
        let proxies = proxy.settings.trustedProxies
        guard !proxies.isEmpty, isStranger, let peerAddress, proxies.contains(peerAddress) else { return nil }
        let client = request.hasHead ? proxies.client(of: NumericAddress(peerAddress), head.fields) : request.address
        return client.flatMap { SocketAddress(host: $0.description, port: 0) }
    }

    /// Sends the header of the PROXY protocol that a TCP service expects before the request.
    func sendProxyHeader(_ version: ProxyProtocol, to upstream: Connection) {
        if request.message.writer == nil { return }
        upstream.write(version, from: forwardedAddress, to: downstream.localAddress)
    }

    var sender: NumericAddress? { request.address ?? forwardedAddress?.address }

    /// The client's address as the next hop hears it; nil if the request's head is gone.
    var forwardedAddress: ProxyProtocol.End? {
        // This node or the one that forwarded the request has already appended the client's address.
        forwardedHead.flatMap { proxy.settings.trustedProxies.client(of: nil, $0) }
    }

    /// The request's head as the next hop gets it; nil if it is gone.
    var forwardedHead: RequestHead? {
        guard let message = request.message.writer else { return nil }
        let head = RequestHead(limits: proxy.settings.headLimits)
        let bytes = UnsafeRawBufferPointer(rebasing: message.bytes[..<request.message.hopPart.upperBound])
        return head.parse(bytes) == nil ? head : nil
    }
}

extension Connection {
    /// Writes a header of the PROXY protocol. `client` is nil if it is unknown.
    func write(_ version: ProxyProtocol, from client: ProxyProtocol.End?, to server: SocketAddress?) {
        version.header(from: client, to: server.flatMap { ProxyProtocol.End($0) }).withUnsafeBytes { _ = write($0) }
    }
}

extension TrustedProxies {
    func contains(_ address: SocketAddress) -> Bool { !isEmpty && NumericAddress(address).map(contains) ?? false }

    /// The client's address. Its port is unknown, and 0, unless the client is the sender.
    func client(of sender: SocketAddress?, _ head: RequestHead) -> ProxyProtocol.End? {
        let sender = sender.flatMap { ProxyProtocol.End($0) }
        guard let client = client(of: sender?.address, head.fields) else { return nil }
        return client == sender?.address ? sender : ProxyProtocol.End(address: client, port: 0)
    }
}

extension NumericAddress {
    init?(_ address: SocketAddress) { self.init(address.host.prefix { $0 != "%" }) }
}

extension ProxyProtocol.End {
    init?(_ address: SocketAddress) {
        guard let numeric = NumericAddress(address) else { return nil }
        self.init(address: numeric, port: address.port)
    }
}
