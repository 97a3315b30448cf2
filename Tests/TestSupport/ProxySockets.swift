// SPDX-License-Identifier: MIT
// Blocking loopback sockets with which the test's thread plays clients and services. Every wait has a timeout of 30
// seconds.

import Dispatch
import PikoEngine
import Testing

#if canImport(Darwin)
    import Darwin

    let streamSocket = SOCK_STREAM
#else
    import Glibc

    let streamSocket = Int32(SOCK_STREAM.rawValue)
#endif

// Inside TestSocket, its methods hide these functions.
private func acceptConnection(_ listener: Int32) -> Int32 { accept(listener, nil, nil) }
private func sendBytes(_ descriptor: Int32, _ bytes: UnsafeRawBufferPointer) -> Int {
    send(descriptor, bytes.baseAddress, bytes.count, Int32(MSG_NOSIGNAL))
}

struct SocketFailure: Error, CustomStringConvertible {
    let description: String

    init(_ call: String) { description = "\(call): \(String(cString: strerror(errno)))" }
}

extension EventLoop {
    /// Blocks the loop while `body` runs, so that none of its timeouts can expire between the steps of `body`.
    func whilePaused<Result>(_ body: () throws -> Result) rethrows -> Result {
        let paused = DispatchSemaphore(value: 0)
        let resumed = DispatchSemaphore(value: 0)
        post {
            paused.signal()
            resumed.wait()
        }
        paused.wait()
        defer { resumed.signal() }
        return try body()
    }
}

/// One end of a TCP connection, or a listening socket.
final class TestSocket {
    private let descriptor: Int32
    private var pending: [UInt8] = []

    private init(_ descriptor: Int32) {
        self.descriptor = descriptor
        var timeout = timeval(tv_sec: 30, tv_usec: 0)
        setsockopt(descriptor, SOL_SOCKET, SO_RCVTIMEO, &timeout, socklen_t(MemoryLayout<timeval>.size))
        setsockopt(descriptor, SOL_SOCKET, SO_SNDTIMEO, &timeout, socklen_t(MemoryLayout<timeval>.size))
    }

    deinit { close(descriptor) }

    static func listening() throws -> TestSocket {
        let descriptor = socket(AF_INET, streamSocket, 0)
        var address = loopback(port: 0)
        guard withPointer(&address, { bind(descriptor, $0, $1) }) == 0, listen(descriptor, 64) == 0 else {
            throw SocketFailure("bind")
        }
        return TestSocket(descriptor)
    }

    /// `host`: the client's own address, 127.0.0.1 or 127.0.0.2.
    static func connected(to port: UInt16, from host: String = "127.0.0.1") throws -> TestSocket {
        let descriptor = socket(AF_INET, streamSocket, 0)
        var own = loopback(port: 0)
        inet_pton(AF_INET, host, &own.sin_addr)
        guard withPointer(&own, { bind(descriptor, $0, $1) }) == 0 else { throw SocketFailure("bind") }
        var address = loopback(port: port)
        guard withPointer(&address, { connect(descriptor, $0, $1) }) == 0 else { throw SocketFailure("connect") }
        return TestSocket(descriptor)
    }

    var port: UInt16 {
        var address = sockaddr_in()
        var size = socklen_t(MemoryLayout<sockaddr_in>.size)
        _ = Self.withPointer(&address) { pointer, _ in
            getsockname(descriptor, UnsafeMutablePointer(mutating: pointer), &size)
        }
        return UInt16(bigEndian: address.sin_port)
    }

    func accept() throws -> TestSocket {
        let accepted = acceptConnection(descriptor)
        guard accepted >= 0 else { throw SocketFailure("accept") }
        return TestSocket(accepted)
    }

    func send(_ text: String) throws { try send(Array(text.utf8)) }

    func send(_ bytes: [UInt8]) throws {
        var rest = bytes[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes { sendBytes(descriptor, $0) }
            guard count > 0 else { throw SocketFailure("send") }
            rest = rest.dropFirst(count)
        }
    }

    /// Reads up to and including `mark`.
    func read(until mark: String) throws -> String {
        let wanted = Array(mark.utf8)
        var searched = 0
        while true {
            let rest = pending.indices.dropFirst(searched)
            if let end = rest.first(where: { pending[$0...].starts(with: wanted) }) { return take(end + wanted.count) }
            searched = max(0, pending.count - wanted.count)
            guard try more() else {
                throw SocketFailure("end before \(mark) in \(String(decoding: pending, as: UTF8.self))")
            }
        }
    }

    func read(_ count: Int) throws -> String {
        while pending.count < count { guard try more() else { throw SocketFailure("end before \(count) bytes") } }
        return take(count)
    }

    /// Reads until the end of the stream.
    func readToEnd() throws -> String {
        while try more() {}
        return take(pending.count)
    }

    /// Whether the stream ends with a reset. Bytes before it are discarded.
    func endsByReset() -> Bool {
        while true {
            do {
                guard try more() else { return false }
            } catch {
                return errno == ECONNRESET
            }
        }
    }

    func shut() { shutdown(descriptor, Int32(SHUT_WR)) }

    private func take(_ count: Int) -> String {
        defer { pending.removeFirst(count) }
        return String(decoding: pending[..<count], as: UTF8.self)
    }

    private func more() throws -> Bool {
        var buffer = [UInt8](repeating: 0, count: 65536)
        let count = recv(descriptor, &buffer, buffer.count, 0)
        guard count >= 0 else { throw SocketFailure("recv") }
        pending += buffer[..<count]
        return count > 0
    }

    private static func loopback(port: UInt16) -> sockaddr_in {
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = port.bigEndian
        address.sin_addr.s_addr = UInt32(0x7f00_0001).bigEndian
        return address
    }

    private static func withPointer<Result>(
        _ address: inout sockaddr_in, _ body: (UnsafePointer<sockaddr>, socklen_t) -> Result
    ) -> Result {
        withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) { body($0, socklen_t(MemoryLayout<sockaddr_in>.size)) }
        }
    }
}

/// Checks the condition repeatedly, for at most a minute.
func comesTrue(_ condition: () throws -> Bool) rethrows -> Bool {
    let end = DispatchTime.now() + 60
    let pause = DispatchSemaphore(value: 0)
    while try !condition() {
        if DispatchTime.now() > end { return false }
        _ = pause.wait(timeout: .now() + .milliseconds(5))
    }
    return true
}

extension Trait where Self == ConditionTrait {
    /// As `require("ipv6")` in Integration/harness/needs.py.
    package static var needsIPv6: Self {
        .enabled(if: Environment["PIKO_REQUIRE_ALL"] == "1" || hasIPv6Loopback(), "needs IPv6 on loopback")
    }
}

private func hasIPv6Loopback() -> Bool {
    let probe = socket(AF_INET6, streamSocket, 0)
    guard probe >= 0 else { return false }
    defer { close(probe) }

    var address = sockaddr_in6()
    address.sin6_family = sa_family_t(AF_INET6)
    address.sin6_addr = in6addr_loopback
    return withUnsafeBytes(of: address) {
        bind(probe, $0.baseAddress?.assumingMemoryBound(to: sockaddr.self), socklen_t($0.count)) == 0
    }
}
