// SPDX-License-Identifier: MIT
// The SDK with the token of a server that has `address`.

import Foundation
import Logging
import Piko
import PikoControl
import PikoCore
import PikoEngine
import PikoTokens
import Testing

private struct PinnedNode {
    let node: EmbeddedNode
    let pin: KeyPins
    let folder = FileManager.default.temporaryDirectory.appendingPathComponent(UUID().uuidString).path

    var url: String { "https://\(node.proxy)" }

    init() throws {
        try FileSystem.createFolder(folder)
        var server = ServerConfiguration()
        server.address = ConfiguredURL(address: "127.0.0.1")
        server.proxy.tls.cert = "\(folder)/tls.crt"
        server.proxy.tls.key = "\(folder)/tls.key"

        let key = CertificateKey.random()
        let certificate = try #require(key.makeCertificate(for: "127.0.0.1", subject: "piko"))
        try Data(certificate).write(to: URL(fileURLWithPath: server.proxy.tls.cert))
        try key.pem.write(toFile: server.proxy.tls.key, atomically: true, encoding: .utf8)
        pin = try #require(try TLSContext.lender(certificate: server.proxy.tls.cert, key: server.proxy.tls.key).pin)
        node = try EmbeddedNode(key: "secret", base: server)
    }

    func token(pin: KeyPins? = nil) throws -> String {
        var auth = AuthConfiguration()
        auth.hmacSecretKey = "secret"
        auth.server = PinnedServer(url: try #require(ConfiguredURL(url)), pin: pin ?? self.pin)
        return TokenMaker.token(TokenContent(endpoints: nil, expiry: nil), for: auth)
    }

    func stop() {
        node.end()
        try? FileManager.default.removeItem(atPath: folder)
    }
}

private func onThread<Value: Sendable>(_ body: @escaping @Sendable () throws -> Value) async throws -> Value {
    try await withCheckedThrowingContinuation { continuation in
        DispatchQueue(label: "pin-test").async { continuation.resume(with: Result { try body() }) }
    }
}

@Suite struct PinTests {
    private let quiet = Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }

    private func failure(of piko: Piko, at endpoint: String = "db") async -> String {
        await #expect(throws: PikoError.self) { try await piko.connect(endpoint) }?.description ?? ""
    }

    @Test func theFirstTokenNamesTheServerAndItsKey() async throws {
        let (one, other) = try await onThread { (try PinnedNode(), try PinnedNode()) }
        let file = "\(one.folder)/token"
        try one.token().write(toFile: file, atomically: true, encoding: .utf8)
        let piko = Piko(token: .file(file), logger: quiet)
        let listener = try await piko.listen("db")
        async let served: Void = listener.run { try await $0.write("hello".utf8) }

        var options = PikoOptions()
        options.pin = one.pin.description
        let mispinned = PikoToken.text(try one.token(pin: other.pin))
        let givenURL = Piko(url: one.url, token: .file(file), logger: quiet)
        for client in [piko, givenURL, Piko(token: mispinned, options: options, logger: quiet)] {
            #expect(try await client.connect("db") { try await $0.read() } == Array("hello".utf8))
        }

        #expect(await failure(of: Piko(token: mispinned)).contains("expected \(other.pin), got \(one.pin)"))
        #expect(await failure(of: Piko(url: other.url, token: .file(file))).contains("self-signed"))
        #expect(await failure(of: Piko(token: .text("plain"))).contains("Piko(url:token:)"))
        #expect(await failure(of: Piko(url: "http://\(one.node.proxy)", options: options)).contains("an https URL"))

        try other.token().write(toFile: file, atomically: true, encoding: .utf8)
        #expect(await failure(of: piko, at: "next").contains("is for another server"))

        await listener.close()
        try await served
        try await onThread { for node in [one, other] { node.stop() } }
    }
}
