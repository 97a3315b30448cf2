// SPDX-License-Identifier: MIT
// Runs `piko forward`: listens on local ports, waits for a signal or the end of its command, drains the open
// connections and exits. Runs on the main thread; everything it starts lives on loops.

import PikoClient
import PikoConfig
import PikoCore
import PikoEngine
import PikoRuntime

/// The forward command.
public final class ForwardProcess {
    private let live: LiveConfiguration<ForwardConfiguration>
    /// The configuration at startup.
    private let configuration: ForwardConfiguration
    private let log: Log
    private let shared: ForwardSharedState

    public init(configuration: LiveConfiguration<ForwardConfiguration>) {
        live = configuration
        self.configuration = configuration.current
        log = configuration.log
        shared = ForwardSharedState(log: log, names: configuration.names)
    }

    /// Blocks until SIGTERM or SIGINT arrives, then returns 0; with a command, until that ends, and returns its status.
    /// Returns 1 if it cannot listen on a port, or if a command succeeded, but got no session or lost bytes.
    public func run() -> Int32 {
        let frame = ProcessFrame<ForwardLoop, ForwardControl>(
            failed: .forwardFailed, log: log, gracePeriod: { [live] in live.current.gracePeriod },
            mainThread: shared.mainThread, file: live.file)
        let status = frame.status {
            live.show()
            log.warnIfRefused(congestionControl: configuration.connect.congestionControl)
            let loops = try LoopGroup<ForwardLoop>(count: configuration.engine.loops, maxDefault: 4, name: "forward")
            let (configuration, shared) = (configuration, shared)
            let store = TLSStore(log: log)
            let tls = try Self.identity(configuration.connect, store)
            Self.occupy(loops, configuration, tls, shared)
            let ports = ForwardPorts(loops, sharesConnections: configuration.sharesConnections)
            return try frame.serve(on: loops, tls: store) { loop throws(EngineError) in
                try ForwardControl(loop: loop, loops: loops, configuration: configuration, shared: shared)
            } start: { control in
                _ = control.sync { $0.statusServer.listen(log: shared.log) }
                let opened = try ports.reconcileOpenPorts(with: configuration.ports)
                try ForwardProxy.start(configuration, on: loops.members[0], shared: shared)
                try start(opened, loops, control)
                MetricsPort.listen(configuration.server, on: control, log: log) { $0.port }
            } reload: { _ in
                live.reload { plan throws(ConfigurationError) in try reload(plan.configuration, ports, loops) }
            } drain: { _ in
                if shared.commandStatus == 0 { waitForUploads(on: loops) }
                // Clients are refused from then until the next process listens, which should be less than a second.
                frame.finish(loops, interrupted: .milliseconds(500), closing: .milliseconds(500))
            }
        }
        // Only now, because a short command can end before its connection is accepted.
        if let command = configuration.command, shared.wasBypassed, ![126, 127].contains(shared.commandStatus) {
            let hasFixedPort: Bool = command.needsServer && configuration.ports.contains { !$0.isAnyPort }
            let mustConnect: Bool = command.mustConnect || hasFixedPort && command.isDatabaseClient
            if mustConnect, shared.commandStatus == 0 { return reportBypass() }
            if mustConnect || hasFixedPort {
                log.warn("the command did not connect to the forward: pass {host} and {port} in its arguments")
            }
        }
        guard shared.commandStatus == 0, let failure = shared.sessionFailure else {
            return shared.commandStatus ?? status
        }
        log.write(.error, .forwardFailed) {
            $0.add("error", "the command succeeded, but \(failure.reason)")
            $0.add("connections", failure.connections)
        }
        return 1
    }

    /// The command has probably used a database of this machine. Returns the exit status.
    private func reportBypass() -> Int32 {
        log.write(.error, .forwardFailed) {
            $0.add("error", "the command succeeded, but never connected to the forward")
            $0.add(
                "hint",
                "pass {host} and {port} in its arguments; if it need not connect, name the port 0: "
                    + "piko forward 0 ENDPOINT -- COMMAND")
        }
        return 1
    }

    /// Sessions still resume meanwhile. The command's exit counts as the first signal, so another one ends the wait.
    private func waitForUploads(on loops: LoopGroup<ForwardLoop>) {
        var wait = UploadWait<[UploadProgress]>(timeout: TimeAmount(configuration.uploadTimeout), now: .now)
        while shared.mainThread.signalCount < 2 {
            let progress = loops.sync { $0.uploads }
            switch wait.polled(progress, isPending: progress.contains(where: \.isPending), now: .now) {
            case .poll(let delay): shared.mainThread.rest(atMost: delay)
            case .finish: return
            case .giveUp: return shared.mainThread.fail()
            }
        }
    }

    /// Opens and closes the ports, as `--config.check` promises. Those of a running forward count as free: the file is
    /// usually its next one.
    public static func checkPorts(_ configuration: ForwardConfiguration) throws {
        let running = ListeningSockets(of: RunningProcess.all(running: "forward").map(\.id))
        let wanted = configuration.ports.filter { port in
            !(port.listen.map { running.contains($0, isUDP: port.protocol == .udp) } ?? false)
        }
        let shared = ForwardSharedState(log: .quiet, names: SettingNameFormatter(hasFile: false))
        let tls = try identity(configuration.connect, TLSStore(log: shared.log))
        let loops = try LoopGroup<ForwardLoop>(count: 1, name: "check")
        occupy(loops, configuration, tls, shared)
        defer {
            loops.post { $0.drain() }
            loops.post { $0.end() }
            _ = loops.end()
        }
        do throws(BindFailure) {
            _ = try ForwardPorts(loops).reconcileOpenPorts(with: wanted)
        } catch {
            throw ConfigurationError(error.line)
        }
    }

    /// Like `checkPorts`, together with the port of the proxy.
    public static func checkProxyPort(_ configuration: ForwardConfiguration) throws {
        guard configuration.proxy.listen != nil else { return }
        var all = configuration
        all.ports.append(try ForwardPortConfiguration(addr: configuration.proxy.addr, endpoint: "proxy.addr"))
        try all.check()
        try checkPorts(all)
    }

    /// A configuration reload may change the URL to https, so the TLS context is always created.
    private static func identity(_ connect: ForwardConnectConfiguration, _ store: TLSStore) throws -> TLSIdentity {
        try store.client(connect.tls, "connect.tls", towards: [connect.url]) ?? store.client(connect.tls, "connect.tls")
    }

    private static func occupy(
        _ loops: LoopGroup<ForwardLoop>, _ configuration: ForwardConfiguration, _ tls: TLSIdentity,
        _ shared: ForwardSharedState
    ) {
        for member in loops.members {
            member.loop.sync {
                member.value = ForwardLoop(loop: member.loop, configuration: configuration, tls: tls, shared: shared)
            }
        }
    }

    private func start(
        _ opened: [ForwardPorts.OpenPort], _ loops: LoopGroup<ForwardLoop>, _ control: LoopBound<ForwardControl>
    ) throws(EngineError) {
        announce(opened, configuration)
        let (endpoint, ports, first) = (configuration.standardEndpoint, configuration.ports, loops.members[0])
        guard endpoint.isEmpty else {
            first.post { (state: ForwardLoop) in state.joinStandard(to: endpoint) }
            return
        }
        if let command = configuration.command, !configuration.networkEndpoint.isEmpty {
            let failure = first.sync { state in
                EngineError.thrown { () throws(EngineError) in
                    try state.startNetwork { control.post { $0.runIntercepted(command, by: first) } }
                }
            }
            if let failure = failure ?? nil { throw failure }
            return
        }
        guard let command = configuration.command, let port = opened.first else {
            first.post { (state: ForwardLoop) in state.probe(ports) }
            return
        }
        let address = HostPort(host: ForwardChildCommand.hostToDial(amongBound: port.hosts), port: port.address.port)
        first.post { (state: ForwardLoop) in
            state.probe(ports) { control.post { $0.run(command, at: address) } }
        }
    }

    private func reload(_ new: ForwardConfiguration, _ ports: ForwardPorts, _ loops: LoopGroup<ForwardLoop>)
        throws(ConfigurationError)
    {
        var password: ProxyPassword?
        if new.proxy.listen != nil {
            // The same endpoint at another server is another customer, and a port never leads to another target.
            guard new.connect.url.isSame(as: configuration.connect.url) else {
                throw ConfigurationError("connect.url: expected as before; a proxy needs a restart for another server")
            }
            password = try ProxyPassword(new.proxy)
        }
        let changed: [ForwardPorts.OpenPort]
        do throws(BindFailure) {
            changed = try ports.reconcileOpenPorts(with: new.ports)
        } catch {
            throw ConfigurationError("ports: \(error.line)")
        }
        loops.post { $0.configure(new) }
        if let password { loops.members[0].post { (state: ForwardLoop) in state.proxy?.password = password } }
        announce(changed, new)
        let probed = changed.map(\.port)
        if !probed.isEmpty { loops.members[0].post { (state: ForwardLoop) in state.probe(probed) } }
    }

    private func announce(_ ports: [ForwardPorts.OpenPort], _ configuration: ForwardConfiguration) {
        for open in ports {
            log.write(.info, .forwarding) {
                $0.add("addr", open.address.description)
                $0.add("endpoint_id", open.port.endpointID)
                if let target = open.port.target { $0.add("target", target.description) }
                if open.port.protocol == .udp { $0.add("protocol", "udp") }
                $0.add("url", configuration.connect.url.description)
            }
        }
    }
}
