// SPDX-License-Identifier: MIT
// Serves a website on the endpoint "my-website", straight from the tunnel: no port is opened. Try it with
//     curl http://my-website.localhost:8000/hello/world

import Foundation
import Hummingbird
import HummingbirdCore
import Logging
import NIOPosix
import Piko
import ServiceLifecycle

let router = Router()
router.get("hello/:name") { _, context in "Hello, \(try context.parameters.require("name"))!\n" }
router.post("length") { request, _ in
    var count = 0
    for try await part in request.body { count += part.readableBytes }
    return "\(count) bytes\n"
}

let logger = Logger(label: "website")
let responder = router.buildResponder()
let http = HTTP1Channel(responder: { request, writer, channel in
    let context = BasicRequestContext(source: .init(channel: channel, logger: logger))
    let response = try await responder.respond(to: request, context: context)
    let body = try await writer.writeHead(response.head)
    try await response.body.write(body)
})

let environment = ProcessInfo.processInfo.environment
let piko = Piko(
    upstream: environment["PIKO_UPSTREAM"] ?? "http://localhost:8001",
    proxy: environment["PIKO_PROXY"] ?? "http://localhost:8000")

/// Each connection becomes a socket, and the socket a channel of swift-nio.
let website = PikoService(piko, endpoint: "my-website") { connection in
    let channel = try await ClientBootstrap(group: .singletonMultiThreadedEventLoopGroup)
        .withConnectedSocket(connection.takeSocket()) { http.setup(channel: $0, logger: logger) }
    await http.handle(value: channel, logger: logger)
}

do {
    try await ServiceGroup(services: [website], gracefulShutdownSignals: [.sigterm, .sigint], logger: logger).run()
} catch {
    print(error)
    exit(1)
}
