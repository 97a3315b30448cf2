// SPDX-License-Identifier: MIT
// Holds back requests with credentials while a starting node reads the revocations and tenants of its cluster. A load
// balancer without health checks sends them as soon as the port is open.

import PikoCore
import PikoEngine
import PikoProxy

/// Loop-confined.
final class StartupPolicy: Policy {
    private static let timeout: TimeAmount = .seconds(10)
    private static let pollInterval: TimeAmount = .milliseconds(50)

    private let readiness: Readiness
    private let loop: EventLoop

    init?(_ configuration: ServerConfiguration, readiness: Readiness, on loop: EventLoop) {
        guard configuration.cluster.readsTableAtStart else { return nil }
        guard configuration.proxy.auth.isEnabled || !configuration.access.isEmpty else { return nil }
        self.readiness = readiness
        self.loop = loop
    }

    func decide(about request: any PolicyInput) -> PolicyDecision {
        guard readiness.isJoining, hasCredentials(request.head) else { return .pass }
        guard request.lookupResult(Void.self, of: self) == nil else {
            return .refuse(ProxyError(TokenFault.tenantsUnavailable))
        }
        return .wait(PolicyLookup(start: waitForJoin, runNow: { () }))
    }

    private func hasCredentials(_ head: RequestHead) -> Bool {
        head.traits.hasToken || head.fields.value(of: .authorization) != nil || head.fields.value(of: .cookie) != nil
    }

    private func waitForJoin(done: @escaping (Any) -> Void) -> () -> Void {
        let deadline = loop.now + Self.timeout
        var timer: Timer?
        timer = Timer(on: loop) { [self] in
            if readiness.isJoining, loop.now < deadline {
                timer?.arm(Self.pollInterval)
            } else {
                done(())
                timer = nil
            }
        }
        timer?.arm(Self.pollInterval)
        return { timer = nil }
    }
}
