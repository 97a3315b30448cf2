// SPDX-License-Identifier: MIT
// The periodic health check of a listener's service (`health`). Loop-confined.

import PikoClient
import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime

/// Checks whether a listener's service can respond, and reports each change of its health.
///
/// A probe goes through a socket pair into the agent's own proxy, so it gets the same headers, TLS and protocol as a
/// client's request. Services differ in the Host and the protocol that they accept, so a check tries several variants
/// of the probe, beginning with the one that passed last. At most one request or dial runs at a time.
/// `HealthCheckSchedule` derives the health and the time of the next check from the results.
final class HealthCheck {
    /// Timeout for one request or dial.
    private static let timeout: TimeAmount = .seconds(3)
    /// A gRPC health response has only seven bytes.
    private static let maxBodySize = 16 * 1024

    private let listener: ListenerConfiguration
    private let loop: EventLoop
    /// The request path, and the proxy that sends the probes; nil for a `tcp` check.
    private let requests: (target: String, service: HTTPService)?
    private let onChange: (ServiceHealth) -> Void
    private var plan: HealthCheckSchedule
    private var timer: Timer?
    private var dialer: Dialer?
    /// Why the last TCP check failed; nil if it passed.
    private(set) var lastFailure: DialFailure?
    /// Ends the running request or dial; nil between two checks.
    private var cancel: (() -> Void)?
    /// The variant of the probe that the service accepted most recently.
    private var acceptedProbe: HealthProbe?
    /// Whether this check began before a node had reported the endpoint's public host names. If the service rejects all
    /// probes, the check is repeated with those names as `Host`.
    private var awaitsHosts = false
    private var lastStart: Deadline = .distantPast

    /// The names that clients use for the endpoint; nil before the first tunnel.
    var publicHosts: [String]? {
        didSet { if awaitsHosts, cancel == nil { timer?.arm(.milliseconds(1)) } }
    }

    /// - Parameters:
    ///   - listener: the result of `ListenerConfiguration.forHealthChecks`.
    ///   - health: the service's last known health.
    ///   - service: sends the requests to the listener's address; nil for `tcp`.
    init(
        _ listener: ListenerConfiguration, from health: ServiceHealth, through service: HTTPService?,
        on loop: EventLoop, onChange: @escaping (ServiceHealth) -> Void
    ) {
        self.listener = listener
        self.loop = loop
        self.onChange = onChange

        if case .request(let target, _) = listener.healthTarget, let service {
            requests = (target, service)
        } else {
            requests = nil
        }

        plan = HealthCheckSchedule(health)
        timer = Timer(on: loop) { [unowned self] in
            if cancel == nil { return startCheck() }
            lastFailure = dialer.map { DialFailure(.transport(.timeout), facts: $0.facts) }
            finishCheck(with: .isSilent)
        }
        timer?.arm(.milliseconds(1))
    }

    func stop() {
        timer = nil
        cancel?()
        cancel = nil
        requests?.service.end()
    }

    /// Moves the next check forward, because the service may have stopped or restarted.
    func checkSoon() {
        guard cancel == nil else { return }
        let due = lastStart + HealthCheckSchedule.shortInterval
        timer?.arm(max(due - loop.now, .milliseconds(1)))
    }

    /// The service has refused a connection after it had been up.
    func serviceDidStop() {
        updateSchedule { $0.serviceDidStop() }
        checkSoon()
    }

    private func startCheck() {
        assert(cancel == nil, "only one check runs at a time")
        lastStart = loop.now
        awaitsHosts = publicHosts == nil && listener.hostForService.isEmpty
        guard let requests else { return probeByTCPConnect() }

        let probes = HealthProbe.requestVariants(of: requests.target, for: listener, publicHosts: publicHosts ?? [])
        tryProbes(probes.filter { $0 == acceptedProbe } + probes.filter { $0 != acceptedProbe }, on: requests.service)
    }

    private func probeByTCPConnect() {
        guard let url = listener.service else { return }
        timer?.arm(Self.timeout)

        dialer = Dialer.dial(host: url.host, port: url.port, timeout: .zero, on: loop) { [unowned self] in
            cancel = nil
            switch $0 {
            case .success(let connection):
                lastFailure = nil
                connection.close()
                finishCheck(with: .healthy)
            case .failure(let error):
                lastFailure = dialer.map { DialFailure(.transport(error), facts: $0.facts) }
                finishCheck(with: ServiceHealth(status: 502, cause: ProxyError.Cause(error) ?? .refused))
            }
        }
        cancel = { [dialer] in dialer?.cancel() }
    }

    /// Sends the probes one after the other until the service accepts one.
    /// - Parameter rejection: the service's response to the earlier probes.
    private func tryProbes(
        _ probes: [HealthProbe], on service: HTTPService, lastRejection rejection: ServiceHealth? = nil
    ) {
        guard let probe = probes.first else { return allProbesWereRejected(rejection ?? .breaksOff) }
        timer?.arm(Self.timeout)
        // Without a free file descriptor the probe is not sent, and the timer starts the next check.
        guard let (near, far) = try? Connection.pair(on: loop) else { return }

        sendProbe(probe, on: near) { [unowned self] result in
            guard result.isRejected else {
                if result.health == .healthy { acceptedProbe = probe }
                return finishCheck(with: result.health)
            }
            // Report the rejection of the last HTTP probe, which is what clients would get. A gRPC probe only guesses
            // the protocol, so its rejection does not replace an earlier one.
            let reason = probe.isGRPC ? rejection ?? result.health : result.health
            tryProbes(Array(probes.dropFirst()), on: service, lastRejection: reason)
        }
        service.check(far)
    }

    /// Sends one probe. Calls `completion` once in a later loop turn, unless `cancel` is called before.
    private func sendProbe(
        _ probe: HealthProbe, on connection: Connection, completion: @escaping (HealthResult) -> Void
    ) {
        // Our own timer reports a silent service, so the client's timeout must not come first.
        var request = HTTPClientRequest(message: probe.request, timeout: .max)
        request.longest = Self.maxBodySize

        var traits: ResponseTraits?
        let client = HTTPClient(request, on: loop) { [unowned self] result in
            cancel = nil
            completion(Self.healthResult(from: result, traits: traits))
        }
        // Only a gRPC result is in the body. Any other body may be large or endless, so it is not read.
        client.onHead = { [unowned self] head in
            traits = head.traits
            guard let result = probe.evaluateResponseHead(of: head) else { return }
            cancel?()
            cancel = nil
            completion(result)
        }

        cancel = { client.cancel() }
        client.start(on: connection)
    }

    /// Returns the result of a probe that the response head has not decided.
    /// - Parameter traits: nil if no valid head has arrived.
    private static func healthResult(from result: Result<HTTPClientResponse, HTTPClientError>, traits: ResponseTraits?)
        -> HealthResult
    {
        switch result {
        case .success(let response) where response.body.isEmpty && traits?.framing != .chunked:
            // There is neither a message nor a trailer with a status.
            return HealthResult(.breaksOff)
        case .success(let response):
            return HealthProbe.evaluateGRPCResponse(body: response.body, trailer: response.trailer)
        case .failure(let error) where error.isBadResponse:
            return traits == nil ? HealthResult(.notHTTP) : HealthProbe.evaluateGRPCResponse(body: [], trailer: [])
        case .failure:
            return HealthResult(.breaksOff)
        }
    }

    private func allProbesWereRejected(_ health: ServiceHealth) {
        guard awaitsHosts else { return finishCheck(with: health) }
        if publicHosts == nil { timer?.disarm() } else { timer?.arm(.milliseconds(1)) }
    }

    private func finishCheck(with result: ServiceHealth) {
        cancel?()
        cancel = nil
        awaitsHosts = false
        updateSchedule { [timer] in timer?.arm($0.recordResult(result)) }
    }

    private func updateSchedule(_ body: (inout HealthCheckSchedule) -> Void) {
        let last = plan.health
        body(&plan)
        if plan.health != last { onChange(plan.health) }
    }
}
