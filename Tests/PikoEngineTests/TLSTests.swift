// SPDX-License-Identifier: MIT
// The Swift interface for TLS: dialled and accepted connections, rejected peers, new files, moving between loops. Real
// sockets on loopback; the openssl command makes the certificates once for the suite.

import Foundation
import PikoCore
import PikoEngine
import TestSupport
import Testing

/// PEM files of one root and its certificates, in a temporary directory.
struct TestCertificates {
    let directory: String
    var root: String { directory + "/root.pem" }
    var server: String { directory + "/server.pem" }
    var serverKey: String { directory + "/server.key" }

    static let shared = TestCertificates()

    private init() {
        directory = NSTemporaryDirectory() + "engine-tls-\(ProcessInfo.processInfo.processIdentifier)"
        try! FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        let key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        run(
            ["req", "-x509", "-days", "2", "-subj", "/CN=root", "-keyout", directory + "/root.key", "-out", root] + key)
        run(
            [
                "req", "-x509", "-days", "2", "-subj", "/CN=server", "-CA", root, "-CAkey", directory + "/root.key",
                "-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=critical,CA:FALSE",
                "-keyout", serverKey, "-out", server,
            ] + key)
    }

    // Not with Foundation's Process, which the leak sanitizer reports as a leak.
    private func run(_ arguments: [String]) {
        let child = try? ChildProcess.run(["openssl"] + arguments, output: .nowhere)
        precondition(child?.collect(waiting: true) == 0, "openssl \(arguments)")
    }
}

@Suite(.blocking) struct TLSTests {
    let files = TestCertificates.shared

    private func server() throws -> TLSContext {
        try .server(certificate: files.server, key: files.serverKey, plainAnswer: "no\n")
    }
    private func client() throws -> TLSContext { try .client(roots: files.root) }

    /// A server that sends back everything it has read after the client's end.
    private func listen(
        _ loop: EventLoop, _ context: TLSContext, timeout: TimeAmount = 10_000,
        _ closed: @escaping (EngineError?) -> Void
    )
        throws -> Listener
    {
        try Listener.listen(
            at: SocketAddress(host: "127.0.0.1", port: 0)!, tls: { context }, handshakeTimeout: { timeout }, on: loop
        ) { connection in
            let seen = Seen()
            let script = Script.collecting(seen)
            script.onEnd = {
                $0.write(seen.text + "!")
                $0.close()
            }
            script.onClose = closed
            connection.handler = script
            connection.startReading()
        }
    }

    private func dial(
        _ context: TLSContext, peer: String? = nil, _ listener: Listener,
        _ completion: @escaping (Result<Connection, EngineError>) -> Void
    ) {
        Dialer.dial(
            host: "127.0.0.1", port: listener.address!.port, timeout: 60_000, tls: context, serverName: peer,
            on: listener.loop,
            completion: completion)
    }

    @Test("tls: a dialled connection opens after its handshake and closes with close_notify in both directions")
    func exchange() throws {
        let (server, client) = (try server(), try client())
        try withLoops { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                let listener = try! listen(loops[0], server) {
                    seen.errors.append($0)
                    done.fire()
                }
                dial(client, peer: "localhost", listener) { result in
                    listener.close()
                    guard case .success(let connection) = result else { return }
                    seen.text = "\(connection.isSecure) \(connection.isHTTP2) "
                    let script = Script.collecting(seen)
                    script.onClose = {
                        seen.errors.append($0)
                        done.fire()
                    }
                    connection.handler = script
                    connection.startReading()
                    connection.write("hello")
                    connection.shut()
                }
            }
            #expect(done.wait(2))
            #expect(seen.text == "true false hello!")
            #expect(seen.errors == [nil, nil])
        }
    }

    @Test("tls: a certificate for another name is rejected, and both ends report why")
    func wrongName() throws {
        let (server, client) = (try server(), try client())
        try withLoops { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                let listener = try! listen(loops[0], server) {
                    seen.errors.append($0)
                    done.fire()
                }
                dial(client, listener) { result in
                    listener.close()
                    guard case .failure(let error) = result else { return }
                    seen.text = "\(error)"
                    seen.errors.append(error)
                    done.fire()
                }
            }
            #expect(done.wait(2))
            #expect(seen.text.contains("the peer's certificate: IP address mismatch"))
            #expect(seen.errors.count == 2 && seen.errors.allSatisfy { $0?.isTLS == true })
        }
    }

    @Test("tls: a peer that does not finish the handshake is disconnected after a timeout; plain text is reported")
    func noHandshake() throws {
        let server = try server()
        try withLoops { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                for (words, timeout) in [("", TimeAmount.milliseconds(100)), ("GET / HTTP/1.1\r\n\r\n", 600_000)] {
                    let listener = try! listen(loops[0], server, timeout: timeout) {
                        seen.errors.append($0)
                        done.fire()
                    }
                    let script = Script.collecting(seen)
                    script.onClose = { _ in
                        listener.close()
                        done.fire()
                    }
                    script.onOpen = {
                        $0.startReading()
                        $0.write(words)
                    }
                    _ = try! Connection.dial(listener.address!, timeout: 60_000, on: loops[0], handler: script)
                }
            }
            #expect(done.wait(4))
            #expect(seen.text == "no\n")
            #expect(Set(seen.errors) == [.timeout, .notTLS])
        }
    }

    @Test("tls: an accepted connection can move to another loop")
    func moves() throws {
        let (server, client) = (try server(), try client())
        try withLoops(2) { loops in
            let (done, seen) = (Signal(), Seen())
            loops[0].post {
                let listener = try! Listener.listen(
                    at: SocketAddress(host: "127.0.0.1", port: 0)!, tls: { server }, on: loops[0]
                ) {
                    let here = Script()
                    here.onRead = { connection, bytes in
                        let moving = try! connection.detach(extra: bytes)
                        loops[1].post {
                            let there = Script.collecting(seen)
                            there.answersAtEnd("from the other loop")
                            there.onClose = { _ in done.fire() }
                            try! moving.land(on: loops[1], handler: there).startReading()
                        }
                        return bytes.count
                    }
                    $0.handler = here
                    $0.startReading()
                }
                dial(client, peer: "localhost", listener) { result in
                    listener.close()
                    guard case .success(let connection) = result else { return }
                    let answer = Seen()
                    let script = Script.collecting(answer)
                    script.onClose = {
                        seen.errors.append($0)
                        seen.numbers = [answer.text.utf8.count]
                        done.fire()
                    }
                    connection.handler = script
                    connection.startReading()
                    connection.write("take me along")
                    connection.shut()
                }
            }
            #expect(done.wait(2))
            #expect(seen.text == "take me along")
            #expect(seen.numbers == ["from the other loop".utf8.count])
            #expect(seen.errors == [nil])
        }
    }

    @Test("tls: the error for an invalid context names the file and the reason")
    func faults() throws {
        let missing = #expect(throws: TLSFault.self) {
            try TLSContext.server(certificate: "/nowhere", key: files.serverKey)
        }
        #expect(missing?.part == .certificate && missing?.description == "No such file or directory")
        let mismatch = #expect(throws: TLSFault.self) {
            try TLSContext.server(certificate: files.server, key: files.directory + "/root.key")
        }
        #expect(mismatch?.part == .key && mismatch?.description == "does not belong to the certificate")
        #expect(try server().expiry!.unixSeconds > Date().timeIntervalSince1970)
        #expect(try client().expiry == nil)
    }
}
