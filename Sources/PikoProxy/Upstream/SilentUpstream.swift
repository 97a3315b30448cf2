// SPDX-License-Identifier: MIT
// Retries a request whose upstream has stopped responding. HTTPExchange decides. Loop-confined.

import PikoCore
import PikoEngine
import PikoRuntime

/// An upstream that fell silent while a request waited for its response.
///
/// Its tunnel may be dead or only slow. So it stays open while the request is also sent through another upstream, and
/// the first response wins. This is a class, so that the many requests without one pay only for a reference.
final class SilentUpstream {
    var leg: UpstreamLeg

    init(_ leg: UpstreamLeg) { self.leg = leg }

    /// Agents and peers report refusals and lost tunnels with these statuses.
    static func startsGatewayError(_ bytes: UnsafeRawBufferPointer) -> Bool {
        (502...504).contains { bytes.starts(with: "HTTP/1.1 \($0)".utf8) }
    }
}

extension ClientConnection {
    func parkSilentUpstream() {
        proxy.log.peer(.debug, "upstream silent, trying another one") {
            $0.add("endpoint_id", request.endpoint)
            $0.add("request_id", request.id)
        }
        silent = SilentUpstream(upstream)
        upstream = UpstreamLeg()
    }

    func restoreSilentUpstream() {
        guard let silent else { return }
        upstream = silent.leg
        self.silent = nil
        request.record.isMetered = upstream.tunnel != nil
        setCountedTenant(upstream.agent(in: proxy)?.usage)
    }

    func notifyPeerOfSilentUpstream() {
        guard request.isForwarded, request.traits.hearsSilence else { return }
        request.search.didReportSilence()
        let progress: String = request.search.progress.fieldValue ?? ""
        downstream.write(head: "HTTP/1.1 102 Processing\r\nx-piko-silence: 1\r\nx-piko-search: \(progress)\r\n\r\n")
    }

    func peerDidReportSilence() {
        receiveSearchProgress(includesLoss: true)
        handle(.upstreamSilent)
    }

    /// Handles bytes from the silent upstream. Bytes of any other connection are discarded.
    func readSilentUpstream(_ connection: Connection, bytes: UnsafeRawBufferPointer) -> Int {
        guard connection === silent?.leg.connection else { return bytes.count }

        // An error must not cancel the other attempt. That one may succeed, and only its end tells its deliveries.
        if request.exchange.phase == .waiting, SilentUpstream.startsGatewayError(bytes) {
            silentUpstreamDidClose()
            return bytes.count
        }

        handle(.silentHeard)
        return connection === upstream.connection ? readResponse(bytes) : bytes.count
    }

    func dropIfSilentUpstream(_ connection: Connection) {
        if connection === silent?.leg.connection { silentUpstreamDidClose() }
    }

    func silentUpstreamDidClose() {
        abortSilentUpstream()
        handle(.silentClosed)
    }

    func abortSilentUpstream() {
        silent?.leg.abort(in: proxy)
        silent = nil
    }
}
