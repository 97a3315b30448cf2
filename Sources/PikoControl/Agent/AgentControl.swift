// SPDX-License-Identifier: MIT
// The part of an agent that lives on the control loop: signal handling, the HTTP port for metrics and health checks,
// the inspector, and a device's token. Loop-confined.

import PikoCore
import PikoEngine

/// The agent's state on the control loop.
final class AgentControl: EndingControl {
    private let signals: ProcessSignals
    private let details: StatusDetails
    private let port: HTTPServer
    /// nil if the agent records nothing.
    private let inspector: Inspector?
    /// nil if the agent has an ordinary token, or none.
    private var device: DeviceToken?
    /// nil if the agent has no configuration file.
    var switchWatcher: SwitchWatcher?
    /// nil unless the agent finds its services by itself.
    private(set) var services: ServiceWatcher?

    /// - Parameter secrets: the folder of the inspector's secrets; nil: they are not kept.
    init(
        loop: EventLoop, loops: LoopGroup<AgentLoop>, inspection: Inspection?, secrets: String?, log: Log,
        mainThread: MainThread
    ) throws(EngineError) {
        inspector = inspection.map { Inspector($0, secrets: secrets, loops: loops, loop: loop) }
        signals = try ProcessSignals(on: loop, mainThread: mainThread)
        details = try StatusDetails(on: loop) { done in
            LoopQuery.start(from: loops, to: loop) {
                (url: $0.configuration.connect.url, listeners: $0.statusLines)
            } completion: { parts in
                let listeners = parts.flatMap(\.listeners).sorted { $0.lexicographicallyPrecedes($1) }.joined()
                done(parts.prefix(1).map { "server \($0.url)" } + listeners)
            }
        }
        let pages = AgentPages(loops: loops, loop: loop, log: log)
        port = HTTPServer(loop: loop)
        pages.addRoutes(to: port)
        pages.control = self
    }

    /// Serves `/metrics` at this address.
    func listen(at address: SocketAddress) throws(EngineError) { try port.listen(at: address) }

    /// Serves the inspector at this address.
    func inspect(at address: SocketAddress) throws(EngineError) { secret = try inspector?.listen(at: address) ?? "" }

    /// The secret of the inspector.
    private(set) var secret = ""

    func start(_ device: DeviceToken) {
        self.device = device
        device.start()
    }

    /// A node has accepted or refused the device's token.
    func receive(_ outcome: DialOutcome) { device?.receive(outcome) }

    func start(_ services: ServiceWatcher) {
        self.services = services
        services.start()
    }

    /// Stops handling signals and closes the ports.
    func end() {
        switchWatcher = nil
        services?.end()
        device?.end()
        details.end()
        signals.end()
        inspector?.end()
        port.stop()
    }
}
