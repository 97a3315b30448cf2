// SPDX-License-Identifier: MIT
// The port that `server.enabled` opens in an agent or a forward. Lives on the control loop.

import PikoCore
import PikoEngine
import PikoRuntime

protocol MetricsPortPages {
    func answerReady(_ answer: @escaping (HTTPResponse) -> Void)
    /// The port adds the metrics of the process.
    func collectMetrics(_ completion: @escaping (PrometheusText) -> Void)
}

/// Serves `/health`, `/ready` and `/metrics`.
struct MetricsPort {
    private let server: HTTPServer

    init(pages: some MetricsPortPages, log: Log, on loop: EventLoop) {
        server = HTTPServer(loop: loop)
        server.add(RoutePattern([.get, .head], path: ["health"])) { $1.respond(.text(200)) }
        server.add(RoutePattern([.get, .head], path: ["ready"])) { pages.answerReady($1.respond) }
        server.add(RoutePattern([.get, .head], path: ["metrics"])) { [weak server] _, exchange in
            pages.collectMetrics { page in
                var page: PrometheusText = page
                if let server {
                    page.add([server.refused])
                    page.add(exhaustedDescriptors: server.exhausted)
                }
                page.add(droppedLines: log.dropped)
                page.addProcess()
                exchange.respond(HTTPResponse(contentType: PrometheusText.contentType, body: Array(page.text.utf8)))
            }
        }
    }

    /// An address that is already in use does not stop the process, because its traffic matters more. Main thread.
    static func listen<Control>(
        _ configuration: AgentServerConfiguration, on control: LoopBound<Control>, log: Log,
        port: @escaping @Sendable (Control) -> MetricsPort
    ) {
        guard configuration.enabled else { return }
        do throws(BindFailure) {
            try Binding.listen(at: configuration.bindAddr, key: "server.bind_addr", on: control) {
                control, address throws(EngineError) in try port(control).server.listen(at: address)
            }
        } catch {
            log.warn("cannot serve metrics and health checks") { $0.add("error", error.description) }
        }
    }

    func stop() { server.stop() }
}
