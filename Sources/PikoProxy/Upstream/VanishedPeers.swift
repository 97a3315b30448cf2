// SPDX-License-Identifier: MIT
// The machine behind an idle connection can vanish without a reset. The next request on the connection would wait for
// minutes, until TCP gives up. So while requests wait on reused connections, the proxy checks twice a second whether
// the kernel has received acknowledgements for them. Loop-confined.

import PikoCore
import PikoEngine

extension HTTPProxy {
    private static let reuseCheckInterval: TimeAmount = .milliseconds(500)
    /// Time without a TCP acknowledgement after which the peer counts as gone. A working network needs under 0.5 s.
    private static let maxSilence: TimeAmount = .seconds(2)

    /// Starts the periodic check. Call it when a request was sent on a connection that had been idle.
    func watchReusedConnections() {
        let timer = reuseTimer ?? Timer(on: loop) { [unowned self] in forEachConnection(retryIfPeerVanished) }
        reuseTimer = timer
        if !timer.isArmed { timer.arm(Self.reuseCheckInterval) }
    }

    /// Retries a repeatable request on another connection if the peer has not acknowledged it for `maxSilence`.
    private func retryIfPeerVanished(_ client: ClientConnection) {
        let exchange = client.request.exchange
        guard client.state == .exchange, exchange.phase == .waiting, exchange.isRepeatable, client.upstream.isPooled,
            let connection = client.upstream.connection
        else { return }

        let openedAt = Deadline(uptime: .milliseconds(client.request.record.openedAt / 1_000_000))
        if exchange.isUploading || loop.now < max(client.request.completedAt, openedAt) + Self.maxSilence {
            return watchReusedConnections()
        }
        let silence = connection.unheardFor
        if silence >= Self.maxSilence { client.loseUpstream() } else if silence > .zero { watchReusedConnections() }
    }
}
