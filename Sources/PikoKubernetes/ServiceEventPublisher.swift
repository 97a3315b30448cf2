// SPDX-License-Identifier: MIT
// Reports misconfigured Services in the log and as Kubernetes Events, which `kubectl describe service` shows. Lives on
// the control loop.

import PikoCore
import PikoEngine
import PikoRuntime

final class ServiceEventPublisher {
    private static let timeout: TimeAmount = .seconds(10)
    /// Time after which a warning is published again. Kubernetes deletes Events after an hour.
    private static let interval: TimeAmount = .minutes(61)
    /// Maximum number of queued Events.
    private static let maxEvents = FixedLimit.kubernetesEvents.value

    private let account: PodServiceAccount
    private let tls: TLSIdentity?
    private let log: Log
    private let loop: EventLoop
    /// When each warning was last published.
    private var published: [String: Deadline] = [:]
    private var waiting: [ServiceWatchState.ServiceWarning] = []
    private var exchange: HTTPClient?
    /// Set after a 403: the pod's service account may not create Events.
    private var isForbidden = false

    init(_ account: PodServiceAccount, tls: TLSIdentity?, log: Log, on loop: EventLoop) {
        self.account = account
        self.tls = tls
        self.log = log
        self.loop = loop
    }

    func stop() {
        exchange?.cancel()
        exchange = nil
    }

    /// - Parameter warnings: all current warnings, including those that were published before.
    func publish(_ warnings: [ServiceWatchState.ServiceWarning]) {
        let current = Set(warnings.map(\.id))
        published = published.filter { current.contains($0.key) && loop.now - $0.value < Self.interval }
        for warning in warnings where published[warning.id] == nil {
            published[warning.id] = loop.now
            log.warn("service has no endpoint") {
                $0.add("service", warning.service.metadata.name)
                $0.add("error", warning.text)
            }
            guard !isForbidden else { continue }
            if waiting.count < Self.maxEvents {
                waiting.append(warning)
            } else {
                log.recordLimitReached(.kubernetesEvents)
            }
        }
        sendNextQueuedEvent()
    }

    private func sendNextQueuedEvent() {
        guard exchange == nil, !waiting.isEmpty else { return }
        let warning = waiting.removeFirst()
        let target = "/api/v1/namespaces/\(account.namespace)/events"
        // Skip the Event if the token is unreadable. The warning is in the log already, and ServiceWatcher reports the
        // token error.
        guard var request = try? account.makeAuthenticatedRequest(target, timeout: Self.timeout, tls: tls) else {
            return
        }
        request.content = ("application/json", warning.event.text)

        let exchange = HTTPClient(request, on: loop) { [unowned self] in
            self.exchange = nil
            if case .success(let reply) = $0, reply.status == 403 {
                isForbidden = true
                waiting = []
            }
            sendNextQueuedEvent()
        }
        self.exchange = exchange
        exchange.start()
    }
}

extension ServiceWatchState.ServiceWarning {
    /// The name of the Event. All agents derive the same one, so that replicas do not create duplicates.
    var id: String {
        let hash = StableHash.fnv1a64("\(service.metadata.uid ?? "") \(text)")
        return "\(service.metadata.name).\(String(hash, radix: 16))"
    }

    fileprivate var event: JSONValue {
        let metadata = service.metadata
        let now = ISO8601.format(WallTime.now)
        return .object([
            ("apiVersion", .text("v1")), ("kind", .text("Event")),
            ("metadata", .object([("name", .text(id)), ("namespace", .text(metadata.namespace))])),
            (
                "involvedObject",
                .object([
                    ("apiVersion", .text("v1")), ("kind", .text("Service")), ("name", .text(metadata.name)),
                    ("namespace", .text(metadata.namespace)), ("uid", .text(metadata.uid ?? "")),
                ])
            ),
            ("type", .text("Warning")), ("reason", .text("NoEndpoint")), ("message", .text(text)),
            ("source", .object([("component", .text("piko"))])), ("count", .number(1)),
            ("firstTimestamp", .text(now)), ("lastTimestamp", .text(now)),
        ])
    }
}
