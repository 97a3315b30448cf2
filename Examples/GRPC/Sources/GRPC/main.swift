// SPDX-License-Identifier: MIT
// A gRPC service with a method of each kind, and a client that calls them through piko:
//
//     swift run GRPC serve 50051
//     piko agent http my-grpc 50051 --upstream-protocol h2c
//     swift run GRPC call 8000

import Foundation
import GRPCCore
import GRPCNIOTransportHTTP2

/// Messages are plain text. Most services use Protocol Buffers and code that grpc-swift-protobuf generates.
struct Text: MessageSerializer, MessageDeserializer {
    func serialize<Bytes: GRPCContiguousBytes>(_ message: String) -> Bytes {
        Bytes(message.utf8)
    }

    func deserialize<Bytes: GRPCContiguousBytes>(_ bytes: Bytes) -> String {
        bytes.withUnsafeBytes { String(decoding: $0, as: UTF8.self) }
    }
}

extension MethodDescriptor {
    static func echo(_ name: String) -> Self { Self(fullyQualifiedService: "echo.Echo", method: name) }
}

extension RPCRouter {
    typealias Texts = RPCAsyncSequence<String, any Error>

    mutating func register(
        _ name: String, answer: @escaping @Sendable (Texts, RPCWriter<String>, ServerContext) async throws -> Void
    ) {
        registerHandler(forMethod: .echo(name), deserializer: Text(), serializer: Text()) { request, context in
            StreamingServerResponse { writer in
                try await answer(request.messages, writer, context)
                return [:]
            }
        }
    }
}

struct Echo: RegistrableRPCService {
    func registerMethods<Transport: ServerTransport>(with router: inout RPCRouter<Transport>) {
        for name in ["Once", "Each"] {
            router.register(name) { texts, answers, _ in
                for try await text in texts { try await answers.write(text) }
            }
        }
        router.register("Join") { texts, answers, _ in
            try await answers.write(texts.reduce("", +))
        }
        router.register("Repeat") { texts, answers, context in
            defer {
                print("Repeat was cancelled")
                fflush(nil)  // otherwise a pipe or file gets the line later
            }
            for try await text in texts {
                while !context.cancellation.isCancelled {
                    try await answers.write(text)
                    try await Task.sleep(for: .milliseconds(10))
                }
            }
        }
    }
}

func serve(port: Int) async throws {
    let address = SocketAddress.ipv4(host: "127.0.0.1", port: port)
    let transport = HTTP2ServerTransport.Posix(address: address, transportSecurity: .plaintext)
    try await GRPCServer(transport: transport, services: [Echo()]).serve()
}

struct EchoClient {
    let client: GRPCClient<HTTP2ClientTransport.Posix>

    /// Sends the texts and returns the answers. After `limit` answers the call is cancelled.
    func call(
        _ name: String, _ texts: String..., limit: Int = .max, timeout: Duration? = nil
    ) async throws -> [String] {
        var options = CallOptions.defaults
        options.timeout = timeout
        return try await client.bidirectionalStreaming(
            request: StreamingClientRequest { try await $0.write(contentsOf: texts) },
            descriptor: .echo(name), serializer: Text(), deserializer: Text(), options: options
        ) { answers in
            try await answers.messages.prefix(limit).reduce(into: []) { $0.append($1) }
        }
    }
}

func call(port: Int) async throws {
    let transport = try HTTP2ClientTransport.Posix(
        target: .ipv4(address: "127.0.0.1", port: port), transportSecurity: .plaintext,
        config: .defaults { $0.http2.authority = "my-grpc.localhost" })  // the first label names the endpoint
    try await withGRPCClient(transport: transport) { client in
        let echo = EchoClient(client: client)
        print("Repeat:", try await echo.call("Repeat", "a", limit: 3))
        print("Once:", try await echo.call("Once", "a"))
        print("Join:", try await echo.call("Join", "a", "b", "c"))
        print("Each:", try await echo.call("Each", "a", "b", "c"))
        print("4 MiB:", try await echo.call("Once", String(repeating: "x", count: 4 << 20)).map(\.utf8.count))
        for name in ["Repeat", "Unknown"] {
            do {
                _ = try await echo.call(name, "a", timeout: .seconds(1))
            } catch let error as RPCError {
                print("\(name):", error.code)
            }
        }
    }
}

let arguments = CommandLine.arguments.dropFirst()
do {
    switch (arguments.first, arguments.last.flatMap(Int.init)) {
    case ("serve", let port?): try await serve(port: port)
    case ("call", let port?): try await call(port: port)
    default: print("usage: GRPC serve PORT | GRPC call PORT")
    }
} catch {
    print(error)
    exit(1)
}
