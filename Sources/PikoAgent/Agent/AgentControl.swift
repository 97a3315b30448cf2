// SPDX-License-Identifier: MIT
// The part of an agent that lives on the control loop: signal handling, the status socket, the HTTP port for metrics
// and health checks, and the features. Loop-confined.

import PikoCore
import PikoEngine
import PikoRuntime

/// The agent's state on the control loop.
final class AgentControl: EndingControl {
    private let signals: ProcessSignals
    let statusServer: StatusServer
    let port: MetricsPort
    let paths: AgentPathMonitor
    /// nil if the agent has no configuration file.
    var switchWatcher: SwitchFileWatcher?
    var features: [any AgentFeature] = []
    /// Release the features' values on this loop.
    var releases: [() -> Void] = []
    /// nil if the agent uses the configured token, or none.
    var credentials: (any CredentialSource)?
    /// nil if the agent has only the configured listeners.
    var listeners: (any ListenerSource)?

    init(
        loop: EventLoop, loops: LoopGroup<AgentLoop>, status: ProcessStatus, switchFile: SwitchFile?, log: Log,
        mainThread: MainThread
    ) throws(EngineError) {
        signals = try ProcessSignals(on: loop, mainThread: mainThread)
        statusServer = StatusServer(status, from: loops, on: loop) {
            (connect: $0.configuration.connect, listeners: $0.statusLines)
        } details: { parts in
            let listeners = parts.flatMap(\.listeners).sorted { $0.lexicographicallyPrecedes($1) }.joined()
            return parts.prefix(1).flatMap(\.connect.statusLines) + listeners
        }
        paths = AgentPathMonitor(loops: loops, on: loop)
        let pages = AgentPages(loops: loops, loop: loop)
        port = MetricsPort(pages: pages, log: log, on: loop)
        pages.control = self
        ListenerSwitchReport.registerHandler(on: statusServer, from: loops, file: switchFile) { [weak self] in
            self?.switchWatcher?.poll()
        }
    }

    deinit { for release in releases { release() } }

    /// Stops handling signals and closes the ports.
    func end() {
        switchWatcher = nil
        paths.stop()
        listeners?.stop()
        credentials?.stop()
        statusServer.stop()
        signals.end()
        for feature in features { feature.stop() }
        port.stop()
    }
}
