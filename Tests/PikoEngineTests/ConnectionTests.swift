// SPDX-License-Identifier: MIT
// TCP connections: reading, buffering, half close, abort, refusal and moving between loops. Real sockets on loopback;
// scripts run on the loops' threads.

import PikoCore
import TestSupport
import Testing

@testable import PikoEngine

#if canImport(Darwin)
    import Darwin

    private let streamSocket = SOCK_STREAM
#else
    import Glibc

    private let streamSocket = Int32(SOCK_STREAM.rawValue)
#endif

@Suite(.blocking) struct ConnectionTests {
    @Test("connection: after a half close the other direction still works")
    func halfClose() throws {
        try withLoops { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                let client = Script()
                let server = Script()
                server.onRead = {
                    seen.text += text($1); return $1.count
                }
                server.onEnd = {
                    $0.write("pong")
                    $0.close()
                }
                client.onRead = {
                    seen.text += text($1); return $1.count
                }
                client.onClose = {
                    seen.errors.append($0); done.fire()
                }
                server.onClose = {
                    seen.errors.append($0); done.fire()
                }
                try! Pair.make(on: loops[0], client: client, server: server) {
                    $0.client.startReading()
                    $0.server.startReading()
                    $0.client.write("ping")
                    $0.client.shut()
                }
            }
            #expect(done.wait(2))
            #expect(seen.text == "pingpong")
            #expect(seen.errors == [nil, nil])
        }
    }

    @Test("connection: bytes that a handler does not take are buffered and offered again in one piece")
    func kept() throws {
        try withLoops { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                let client = Script()
                let server = Script()
                server.onRead = { _, bytes in
                    guard bytes.count >= 6 else {
                        seen.numbers.append(bytes.count)
                        return 0
                    }
                    seen.text = text(bytes)
                    return bytes.count
                }
                client.onClose = { _ in done.fire() }
                server.onClose = { _ in done.fire() }
                try! Pair.make(on: loops[0], client: client, server: server) { pair in
                    pair.client.startReading()
                    pair.server.startReading()
                    pair.client.write("abc")
                    let later = Box<Timer>()
                    later.value = Timer(on: loops[0]) {
                        guard pair.server.keptCount == 3 else { later.value?.arm(1); return }
                        seen.numbers.append(pair.server.keptCount)
                        pair.client.write("def")
                        pair.client.shut()
                        later.value = nil
                    }
                    later.value?.arm(1)
                }
            }
            #expect(done.wait(2))
            #expect(seen.text == "abcdef")
            #expect(seen.numbers == [3, 3])
        }
    }

    @Test("abort: the peer gets a reset, and the local side reports an abort")
    func abort() throws {
        try withLoops { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                let client = Script()
                let server = Script()
                client.onClose = { error in
                    seen.numbers.append(error == .aborted ? 1 : 0)
                    done.fire()
                }
                server.onClose = { error in
                    seen.errors.append(error)
                    done.fire()
                }
                try! Pair.make(on: loops[0], client: client, server: server) {
                    $0.server.startReading()
                    $0.client.abort()
                }
            }
            #expect(done.wait(2))
            #expect(seen.numbers == [1])
            #expect(seen.errors.count == 1 && seen.errors[0] != nil)
        }
    }

    @Test("dial: a refused connection is reported as an error")
    func refused() throws {
        try withLoops { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                let script = Script()
                script.onClose = {
                    seen.errors.append($0); done.fire()
                }
                let listener = try! Listener.listen(at: SocketAddress(host: "127.0.0.1", port: 0)!, on: loops[0]) {
                    $0.abort()
                }
                let address = listener.address!
                listener.close {
                    _ = try! Connection.dial(address, timeout: 1000, on: loops[0], handler: script)
                }
            }
            #expect(done.wait())
            #expect(seen.errors.count == 1 && seen.errors[0] != nil)
        }
    }

    @Test("listener: connections that are still queued when it closes are accepted, not reset")
    func lastConnections() throws {
        try withLoops { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                let listener = try! Listener.listen(at: SocketAddress(host: "127.0.0.1", port: 0)!, on: loops[0]) {
                    let server = Script()
                    server.onRead = {
                        seen.text += text($1); return $1.count
                    }
                    server.onClose = {
                        seen.errors.append($0); done.fire()
                    }
                    seen.numbers.append(1)
                    $0.handler = server
                    $0.startReading()
                }
                // The system accepts them while this loop's thread is busy here.
                let clients = (0..<3).map { _ in waitingClient(of: listener.address!.port) }
                listener.close()
                for client in clients {
                    send(client, "a", 1, 0)
                    close(client)
                }
            }
            #expect(done.wait(3))
            #expect(seen.numbers == [1, 1, 1])
            #expect(seen.text == "aaa" && seen.errors == [nil, nil, nil])
        }
    }

    @Test("connection: one that is released after its close ends at once, and its peer still gets all bytes")
    func finishClosing() throws {
        try withLoops { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                let client = Script()
                let server = Script()
                let reader = Box<Connection>()
                client.onRead = {
                    seen.text += text($1); return $1.count
                }
                client.onClose = {
                    seen.errors.append($0); done.fire()
                }
                server.onClose = {
                    seen.numbers.append(seen.text.count)
                    seen.errors.append($0)
                    done.fire()
                    reader.value?.startReading()
                    reader.value = nil
                }
                try! Pair.make(on: loops[0], client: client, server: server) {
                    reader.value = $0.client
                    $0.server.write(String(repeating: "x", count: 30_000))
                    $0.server.close()
                    $0.server.finishClosing()
                }
            }
            #expect(done.wait(2))
            #expect(seen.numbers == [0])  // the peer had read nothing yet
            #expect(seen.text.count == 30_000 && seen.errors == [nil, nil])
        }
    }

    @Test("dialer: resolves a name and tries its addresses")
    func names() throws {
        try withLoops { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                let server = Script()
                let listener = try! Listener.listen(at: SocketAddress(host: "127.0.0.1", port: 0)!, on: loops[0]) {
                    $0.handler = server
                    $0.startReading()
                }
                server.onClose = { _ in
                    listener.close()
                    done.fire()
                }
                Dialer.dial(host: "localhost", port: listener.address!.port, timeout: 60_000, on: loops[0]) {
                    let script = Script()
                    script.onClose = { _ in done.fire() }
                    guard case .success(let connection) = $0 else { return done.fire() }
                    seen.numbers.append(1)
                    connection.handler = script
                    connection.close()
                }
            }
            #expect(done.wait(2))
            #expect(seen.numbers == [1])
        }
    }

    @Test("dialer: an address that does not answer delays the connection only briefly")
    func swallowingAddress() throws {
        let full = try FullListener(), swallowing = full.address
        defer { withExtendedLifetime(full) {} }
        try withLoops { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                let listener = try! Listener.listen(at: SocketAddress(host: "127.0.0.1", port: 0)!, on: loops[0]) {
                    let server = Script()
                    server.onEnd = { $0.close() }
                    $0.handler = server
                    $0.startReading()
                }
                // The timeout is longer than the test waits, so the dialer must not wait for the first address.
                Dialer.dial([swallowing, listener.address!], timeout: 600_000, on: loops[0]) {
                    if case .success(let connection) = $0 {
                        seen.text = connection.peerAddress?.description ?? ""
                        connection.close()
                    }
                    seen.numbers.append(Int(listener.address!.port))
                    listener.close()
                    done.fire()
                }
            }
            #expect(done.wait())
            #expect(seen.text == "127.0.0.1:\(seen.numbers[0])")
        }
    }

    @Test("dialer: IPv6 and IPv4 addresses alternate")
    func families() {
        let addresses = ["::1", "::2", "::3", "127.0.0.1"].compactMap { SocketAddress(host: $0, port: 1) }
        #expect(Dialer.interleaved(addresses).map(\.host) == ["::1", "127.0.0.1", "::2", "::3"])
        #expect(Dialer.interleaved([]).isEmpty)
    }

    @Test("detach: a connection moves to another loop with its unread bytes")
    func move() throws {
        try withLoops(2) { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                let client = Script()
                let server = Script()
                client.onRead = {
                    seen.text += text($1); return $1.count
                }
                client.onClose = { _ in done.fire() }
                server.onClose = { _ in seen.numbers.append(1) }
                server.onRead = { connection, bytes in
                    let moving = try! connection.detach(extra: bytes)
                    loops[1].post {
                        let landed = Script()
                        landed.onRead = { connection, bytes in
                            connection.write("moved " + text(bytes))
                            connection.close()
                            return bytes.count
                        }
                        landed.onClose = { _ in done.fire() }
                        try! moving.land(on: loops[1], handler: landed).startReading()
                    }
                    return bytes.count
                }
                try! Pair.make(on: loops[0], client: client, server: server) {
                    $0.client.startReading()
                    $0.server.startReading()
                    $0.client.write("hello")
                }
            }
            #expect(done.wait(2))
            #expect(seen.text == "moved hello")
            #expect(loops[0].sync { seen.numbers } == [1])
        }
    }
}

/// A blocking socket that the system has connected to the port, whether or not it was accepted.
private func waitingClient(of port: UInt16) -> Int32 {
    let descriptor = socket(AF_INET, streamSocket, 0)
    var address = sockaddr_in()
    address.sin_family = sa_family_t(AF_INET)
    address.sin_port = port.bigEndian
    address.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
    let connected = withUnsafePointer(to: &address) {
        $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
            connect(descriptor, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
        }
    }
    precondition(connected == 0, "loopback connects")
    return descriptor
}

/// Holds a value that a closure needs but that is created after it.
final class Box<Value> {
    var value: Value?
}

/// A port whose accept queue is full, so that the system drops every further SYN.
private final class FullListener {
    private var sockets: [Int32] = []
    let address: SocketAddress

    init() throws {
        let listener = socket(AF_INET, streamSocket, 0)
        var name = sockaddr_in()
        name.sin_family = sa_family_t(AF_INET)
        name.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
        var size = socklen_t(MemoryLayout<sockaddr_in>.size)
        withUnsafeMutablePointer(to: &name) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) { raw in
                _ = bind(listener, raw, size)
                _ = listen(listener, 0)
                _ = getsockname(listener, raw, &size)
            }
        }
        address = try #require(SocketAddress(host: "127.0.0.1", port: UInt16(bigEndian: name.sin_port)))
        sockets.append(listener)
        for _ in 0..<4 {
            let client = socket(AF_INET, streamSocket, 0)
            _ = fcntl(client, F_SETFL, O_NONBLOCK)
            withUnsafePointer(to: &name) { pointer in
                pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) { _ = connect(client, $0, size) }
            }
            sockets.append(client)
        }
    }

    deinit { for socket in sockets { close(socket) } }
}
