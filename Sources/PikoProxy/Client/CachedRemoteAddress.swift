// SPDX-License-Identifier: MIT
// The address of a connection's peer, and conversions between the types of addresses.

import PikoCore
import PikoEngine

/// The address of a connection's peer, read once for all of its requests.
package final class CachedRemoteAddress {
    /// The IP address as text, without the port. Valid as long as this object lives.
    package let text: UnsafeRawBufferPointer
    let socket: SocketAddress?

    init(_ address: SocketAddress?) {
        let memory = UnsafeMutableRawBufferPointer.allocate(byteCount: 64, alignment: 1)
        text = UnsafeRawBufferPointer(rebasing: memory[..<(address?.writeHost(into: memory) ?? 0)])
        socket = address
    }

    deinit { text.deallocate() }
}

extension Connection {
    /// Writes a header of the PROXY protocol. `client` is nil if it is unknown.
    func write(_ version: ProxyProtocol, from client: ProxyProtocol.End?, to server: SocketAddress?) {
        version.header(from: client, to: server.map { ProxyProtocol.End($0) }).withUnsafeBytes { _ = write($0) }
    }
}

extension TrustedProxies {
    package func contains(_ address: SocketAddress) -> Bool { contains(NumericAddress(address)) }
}

extension ClientAddress {
    /// - Parameter fields: those of the request; nil if the client sends no head.
    package init(peer: SocketAddress?, fields: HeadFields?, proxies: TrustedProxies) {
        self.init(peer: peer.map { NumericAddress($0) }, port: peer?.port ?? 0, fields, proxies)
    }
}

extension NumericAddress {
    package init(_ address: SocketAddress) { self.init(high: address.halves.high, low: address.halves.low) }
}

extension SocketAddress {
    package init(_ address: NumericAddress) { self.init(high: address.high, low: address.low) }
}

extension ProxyProtocol.End {
    package init(_ address: SocketAddress) { self.init(address: NumericAddress(address), port: address.port) }
}
