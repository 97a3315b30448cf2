// SPDX-License-Identifier: MIT
// One tunnel of a benchmark, with the echo service behind it. Reports to its owner when it is connected, has failed or
// has closed. Loop-confined; its BenchLoop keeps it alive.

import PikoClient
import PikoControl
import PikoCore
import PikoEngine
import PikoRuntime

/// A tunnel whose streams are served by an echo service.
final class BenchUpstream: UpstreamTunnelsHandler {
    private unowned let owner: BenchLoop
    private let endpoint: String
    private var tunnels: UpstreamTunnels?
    private var hasConnected = false

    init(endpoint: String, owner: BenchLoop) {
        self.endpoint = endpoint
        self.owner = owner
    }

    func start() {
        let connect = owner.configuration.connect
        var server = ServerDialSettings(url: connect.upstreamURL)
        server.proxy = connect.upstreamRoute
        server.tls = owner.tls?.source
        var settings = UpstreamTunnelSettings(endpointID: endpoint, server)
        settings.once = true
        settings.firstTimeout = TimeAmount(connect.timeout)
        tunnels = UpstreamTunnels(settings, on: owner.loop, handler: self)
        tunnels?.start()
    }

    func stop() { tunnels?.stop() }

    func tunnels(_ tunnels: UpstreamTunnels, didAccept stream: Connection, header: StreamAuditHeader?) {
        owner.openStreams += 1
        stream.handler = EchoStream { [unowned owner] in owner.openStreams -= 1 }
        stream.startReading()
    }

    func tunnels(_ tunnels: UpstreamTunnels, didConnectTo node: AnsweringNode) {
        if !hasConnected { owner.tunnelIsReady() }
        hasConnected = true
    }

    func tunnels(_ tunnels: UpstreamTunnels, didMeet trouble: UpstreamTrouble) {
        owner.log.debug("not connected to server") {
            $0.add("endpoint_id", endpoint)
            $0.add("error", trouble.reason)
        }
    }

    func tunnels(_ tunnels: UpstreamTunnels, didFail failure: DialFailure) {
        owner.tunnelFailed("upstream \(endpoint): \(failure.description)")
    }

    func tunnelsDidEnd(_ tunnels: UpstreamTunnels) { owner.tunnelDidEnd() }
}
