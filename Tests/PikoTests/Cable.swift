// SPDX-License-Identifier: MIT
// Carries one connection to a local port until the test cuts it.

import Dispatch

#if canImport(Darwin)
    import Darwin

    let streamSocket = SOCK_STREAM
#else
    import Glibc

    let streamSocket = Int32(SOCK_STREAM.rawValue)
#endif

final class Cable: Sendable {
    /// The port that leads to the other one.
    let port: Int
    private let server: TCPClient
    private let listener: Int32

    /// - Parameter hidesHeaders: whether the server gets no `x-piko-*` headers, as behind some CDNs.
    init(to target: Int, hidesHeaders: Bool = false) throws {
        server = try TCPClient(port: target)
        let listener = socket(AF_INET, streamSocket, 0)
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
        var size = socklen_t(MemoryLayout<sockaddr_in>.size)
        let isOpen = withUnsafeMutablePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                bind(listener, $0, size) == 0 && listen(listener, 1) == 0 && getsockname(listener, $0, &size) == 0
            }
        }
        guard isOpen else {
            close(listener)
            throw TCPClient.Refused()
        }
        self.listener = listener
        port = Int(address.sin_port.bigEndian)
        DispatchQueue(label: "cable").async { [server, port] in
            let client = accept(listener, nil, nil)
            guard client >= 0 else { return }
            let back = DispatchQueue(label: "cable back")
            back.async { Self.copy(from: server.descriptor, to: client) }
            Self.passHead(from: client, to: server.descriptor) { head in
                // A node that reads another port would take the cable for a proxy, whose close proves nothing.
                let head = head.replacing("127.0.0.1:\(port)", with: "127.0.0.1:\(target)")
                return hidesHeaders ? head.replacing(#/(?i)x-piko-/#, with: "x-other-") : head
            }
            Self.copy(from: client, to: server.descriptor)
            back.sync { _ = close(client) }
        }
    }

    /// Ends the connection, as if the process at its near end was killed.
    func cut() { shutdown(server.descriptor, Int32(SHUT_RDWR)) }

    /// Frees the port. Call it last: the listener keeps dialling the port, and must not reach another test's server.
    func remove() {
        shutdown(listener, Int32(SHUT_RDWR))
        close(listener)
    }

    private static func passHead(from source: Int32, to sink: Int32, editing edit: (String) -> String) {
        var head: [UInt8] = []
        var byte: UInt8 = 0
        while !head.suffix(4).elementsEqual("\r\n\r\n".utf8), recv(source, &byte, 1, 0) == 1 { head.append(byte) }

        let text = edit(String(decoding: head, as: UTF8.self))
        _ = send(sink, text, text.utf8.count, Int32(MSG_NOSIGNAL))
    }

    private static func copy(from source: Int32, to sink: Int32) {
        var bytes = [UInt8](repeating: 0, count: 4096)
        while case let count = recv(source, &bytes, bytes.count, 0), count > 0 {
            guard send(sink, &bytes, count, Int32(MSG_NOSIGNAL)) == count else { break }
        }
        shutdown(sink, Int32(SHUT_RDWR))
    }
}
