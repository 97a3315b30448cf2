// SPDX-License-Identifier: MIT
// Answers the requests to an agent's port for metrics and health checks. Runs on the control loop; it gets the numbers
// from the worker loops by messages.

import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime

/// The pages of an agent's port: `/metrics`, `/health` and `/ready`.
final class AgentPages: MetricsPortPages {
    private let loops: LoopGroup<AgentLoop>
    private let loop: EventLoop
    weak var control: AgentControl?

    init(loops: LoopGroup<AgentLoop>, loop: EventLoop) {
        self.loops = loops
        self.loop = loop
    }

    /// Answers 200 if every listener has a tunnel, and 503 otherwise. A Service of Kubernetes that the server refuses
    /// does not count while others are accepted: one mistake must not stop an update of all agents.
    func answerReady(_ answer: @escaping (HTTPResponse) -> Void) {
        let services = control?.listeners
        guard services?.isReady != false else { return answer(.error(503, message: "the services are not known yet")) }
        LoopQuery.start(from: loops, to: loop) {
            ($0.missingEndpoints, $0.isConnected, $0.isConfigured)
        } completion: { parts in
            // Without listeners, nothing would be missing.
            guard parts.allSatisfy(\.2) else { return answer(.error(503, message: "the agent is starting")) }
            let refused = parts.contains(where: \.1) ? services?.refused ?? [] : []
            let missing = parts.flatMap(\.0).filter { !refused.contains($0) }.sorted()
            let names = missing.prefix(10).joined(separator: ", ")
            answer(
                missing.isEmpty
                    ? .text(200) : .error(503, message: "\(missing.count) endpoints without a tunnel: \(names)"))
        }
    }

    func collectMetrics(_ completion: @escaping (PrometheusText) -> Void) {
        LoopQuery.start(from: loops, to: loop) {
            ($0.metrics.mapValues(\.snapshot), $0.faults, $0.bandwidthWaits)
        } completion: { [self] parts in
            completion(page(parts))
        }
    }

    private func page(_ parts: [([String: ProxySnapshot], AgentFaults, [(String, TimeAmount)])]) -> PrometheusText {
        var sum: [String: ProxySnapshot] = [:]
        for (snapshots, _, _) in parts {
            for (endpoint, snapshot) in snapshots { sum[endpoint, default: ProxySnapshot()].add(snapshot) }
        }
        var page = PrometheusText()
        page.add(
            sum.sorted { $0.key < $1.key }.map { (labels: [("endpoint", $0.key)], snapshot: $0.value) },
            prefix: "piko_agent")
        // All loops share these counters.
        page.add(parts.first?.1.all ?? [])

        page.begin(
            "piko_agent_bandwidth_wait_seconds_total", .counter,
            "Time in which connections have waited for bandwidth_limit, by endpoint.")
        for (endpoint, time) in Dictionary(parts.flatMap(\.2), uniquingKeysWith: max).sorted(by: { $0.key < $1.key }) {
            page.sample([("endpoint", endpoint)], seconds: Double(time.milliseconds) / 1000)
        }
        return page
    }
}
