// SPDX-License-Identifier: MIT
// Counts the requests of a proxy that a graceful shutdown waits for. Loop-confined.

import PikoCore
import PikoEngine

extension HTTPProxy {
    /// - Parameter time: when the shutdown signal arrived, on the loop's clock.
    /// - Returns: the number of requests and connections that began by then, and the number of later requests,
    ///   excluding upgrades and event streams.
    package func countInFlightRequests(begunBy time: Deadline) -> (earlier: Int, laterRequests: Int) {
        var earlier = 0
        var later = 0
        forEachConnection { client in
            guard delaysShutdown(client) else { return }
            if client.known.beganAt <= time {
                earlier += 1
            } else if !client.request.traits.isUpgrade, !client.upstream.isEventStream {
                later += 1
            }
        }
        return (earlier, later)
    }

    /// Whether exiting now would lose data of this client that waiting would deliver.
    private func delaysShutdown(_ client: ClientConnection) -> Bool {
        guard let downstream = client.downstream, !client.hasMoved else { return false }
        switch client.state {
        case .idle: return client.reader.hasBegun || downstream.queued > 0
        // Always wait for a closing stream, because it ends only when its peer has read everything.
        case .over: return client.kind.isStream || downstream.queued > 0
        case .asking, .leaving: return true
        case .exchange:
            if client.request.carries == .udp { return false }
            guard client.isUpgraded, let tcp = client.request.tcp else { return true }
            // A client of Piko 0.9 that has closed its side receives nothing more.
            let isAbandoned = !tcp.offersHalfClose && downstream.hasEnded
            return !client.request.isResumable && (!isAbandoned || client.upstream.connection?.queued ?? 0 > 0)
        }
    }
}
