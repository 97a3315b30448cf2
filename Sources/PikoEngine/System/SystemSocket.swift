// SPDX-License-Identifier: MIT
// A TCP or UDP socket of any process of this machine, as the kernel reports it. Linux only. Any thread.

internal import CUV

package struct SystemSocket: Sendable {
    /// An IPv4-mapped address is reported as IPv4. A listener has the remote port 0.
    package let local: SocketAddress
    package let remote: SocketAddress
    package let user: UInt32
    let inode: UInt32
    private let cookie: UInt64

    /// False once all processes have closed it. `user` is then unknown.
    package var isOpen: Bool { inode != 0 }
    /// Whether its addresses still belong to this socket, even if it is no longer open.
    package var exists: Bool { Self.find(at: local, connectedTo: remote)?.cookie == cookie }

    /// The socket that would receive a packet from `remote`: a connected one, or else a listener.
    package static func find(at local: SocketAddress, connectedTo remote: SocketAddress, isUDP: Bool = false) -> Self? {
        var (local, remote): (cuv_address, cuv_address) = (local.unmapped.raw, remote.unmapped.raw)
        var info: cuv_socket_info = cuv_socket_info()
        return cuv_socket_find(&local, &remote, isUDP, &info) ? Self(info) : nil
    }

    /// The TCP sockets in SYN-SENT. It takes about 1 ms.
    package static func connecting(isIPv6: Bool) -> [SystemSocket] {
        var all: [cuv_socket_info] = []
        withUnsafeMutablePointer(to: &all) {
            cuv_socket_list_connecting(
                isIPv6, { $0!.assumingMemoryBound(to: [cuv_socket_info].self).pointee.append($1!.pointee) }, $0)
        }
        return all.map { Self($0) }
    }

    private init(_ info: cuv_socket_info) {
        local = SocketAddress(info.local).unmapped
        remote = SocketAddress(info.remote).unmapped
        user = info.user
        inode = info.inode
        cookie = info.cookie
    }

    /// Changes when another socket takes the name.
    package static func identity(ofAbstractName name: String) -> UInt64 { cuv_abstract_socket_identity(name) }
}

extension SocketAddress {
    /// An IPv4-mapped address becomes IPv4. A zone is dropped.
    package var unmapped: SocketAddress { SocketAddress(high: halves.high, low: halves.low, port: port) }
}
