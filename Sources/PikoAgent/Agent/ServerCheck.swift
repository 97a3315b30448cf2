// SPDX-License-Identifier: MIT
// Tries the URL, CA bundle and token of an agent that is being installed. Blocks the calling thread, which must not be
// a loop's.

import Dispatch
import PikoClient
import PikoCore
import PikoEngine
import PikoRuntime
import Synchronization

public final class ServerCheck: Sendable {
    private let failure: Mutex<DialFailure?> = Mutex(nil)
    private let done: DispatchSemaphore = DispatchSemaphore(value: 0)

    /// Why an agent with these settings could not serve one of the endpoints; nil if nothing shows that.
    /// - Parameter checksToken: if false, no token is sent, and a 401 shows that the server was reached.
    public static func obstacle(to endpoints: [String], with connect: AgentConnectConfiguration, checksToken: Bool)
        throws -> String?
    {
        let tls = try TLSStore(log: .quiet).client(connect.tls, "connect.tls", towards: [connect.url])
        let loop = try EventLoop(name: "check")
        try loop.start()
        defer {
            loop.stop()
            loop.join()
        }

        for endpoint in endpoints {
            var settings = UpstreamTunnelSettings(endpointID: endpoint, ServerDialSettings(connect, tls: tls?.source))
            settings.tenantID = connect.tenantID
            if !checksToken { settings.server.tokenFile = "" }

            let check = ServerCheck()
            loop.post { [settings] in check.dial(settings, on: loop) }
            check.done.wait()
            if let failure = check.failure.withLock({ $0 }), isObstacle(failure), checksToken || failure.status != 401 {
                return "\(endpoint): \(failure.summary)"
            }
        }
        return nil
    }

    private static func isObstacle(_ failure: DialFailure) -> Bool {
        guard let refusal = failure.refusal else { return true }
        return refusal.reason != .tunnelEnded && ![409, 423, 429].contains(refusal.status) && refusal.status < 500
    }

    private func dial(_ settings: UpstreamTunnelSettings, on loop: EventLoop) {
        do throws(DialFailure) {
            _ = WebSocketDial.dial(try settings.trialRequest(), on: loop) { [self] in finish($0) }
        } catch {
            finish(.failure(error))
        }
    }

    private func finish(_ result: Result<Connection, DialFailure>) {
        switch result {
        // A node before 0.3.0 knows no resumption.
        case .success(let tunnel): tunnel.abort()
        case .failure(let error): failure.withLock { $0 = error }
        }
        done.signal()
    }
}
