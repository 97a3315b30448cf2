// SPDX-License-Identifier: MIT
// Runs `piko agent`: starts the loops and the listeners' tunnels, waits for a signal, drains the open streams and
// exits. Runs on the main thread; everything it starts lives on loops.

import PikoClient
import PikoCore
import PikoEngine
import Synchronization

/// The agent command.
public final class AgentProcess {
    private let live: LiveConfiguration<AgentConfiguration>
    /// The configuration at startup.
    private let configuration: AgentConfiguration
    private let log: Log
    private let mainThread = MainThread()
    /// Whether the agent also serves the Services of Kubernetes that ask for it.
    private let findsServices: Bool
    /// Must outlive the loops; nil without an inspector.
    private let inspection: Inspection?
    private let secrets: String?
    private let device = OwnDevice()
    private let status = StatusFile(of: .agent)
    private let switchFile: SwitchFile?
    private let switchReport: SwitchReport

    /// - Parameters:
    ///   - secrets: the folder of the inspector's secrets, which exists; nil: they are not kept.
    ///   - switchFile: nil if there is no configuration file.
    public init(
        configuration: LiveConfiguration<AgentConfiguration>, findsServices: Bool = false, secrets: String? = nil,
        switchFile: SwitchFile? = nil
    ) {
        self.switchFile = switchFile
        switchReport = SwitchReport(configuration: switchFile?.configuration ?? "")
        self.findsServices = findsServices
        live = configuration
        self.secrets = secrets
        self.configuration = configuration.current
        log = configuration.log
        let servesHTTP = findsServices || self.configuration.listeners.contains { $0.protocol == .http }
        let isSeen = self.configuration.inspect.enabled && servesHTTP
        inspection = isSeen ? Recorder().map { Inspection($0) } : nil
    }

    /// Blocks until SIGTERM or SIGINT arrives, or until a first dial has failed permanently. Returns the exit status: 0
    /// after a signal, otherwise 1.
    public func run() -> Int32 {
        let frame = ProcessFrame<AgentLoop, AgentControl>(
            failed: .agentFailed, log: log, gracePeriod: { [live] in live.current.gracePeriod },
            mainThread: mainThread, file: live.file)
        return frame.status {
            live.show()
            let account = findsServices ? try PodAccount() : nil
            let loops = try LoopGroup<AgentLoop>(count: configuration.engine.loops, name: "agent")
            let placement = AgentPlacement(loops)
            let (mainThread, log, inspection, secrets) = (mainThread, log, inspection, secrets)
            let store = TLSStore(log: log)
            let tls = try AgentTLS(configuration, store)
            let accountTLS = try account.map { try store.client($0.tls, "kubernetes") }
            return try frame.serve(on: loops, tls: store) { loop throws(EngineError) in
                try AgentControl(
                    loop: loop, loops: loops, inspection: inspection, secrets: secrets, log: log,
                    mainThread: mainThread)
            } start: { control in
                // The port must open after this, because a request for metrics queries all loops.
                occupy(loops, tls)
                watchSwitch(control, loops)
                listen(control)
                guard try device.isReady(configuration, tls, log, control, loops, mainThread) else { return }
                log.write(.info, .agentStarted) {
                    $0.add("listeners", configuration.listeners.count)
                    $0.add("url", configuration.connect.url.description)
                }
                // Before the tunnels, so that the last line in a terminal is the link that people look for.
                if inspection != nil { inspect(control) }
                if let account { find(account, accountTLS, control, loops, placement) }
                placement.configure(configuration, tls)
            } reload: { control in
                live.reload { plan throws(ConfigurationError) in
                    let tls = try store.renew { store throws(ConfigurationError) in
                        _ = try account.map { account throws(ConfigurationError) in
                            try store.client(account.tls, "kubernetes")
                        }
                        return try AgentTLS(plan.configuration, store)
                    }
                    placement.configure(plan.configuration, tls)
                    let taken = Set(plan.configuration.listeners.map(\.endpointID))
                    control.post { $0.services?.configure(besides: taken) }
                }
            } drain: { _ in
                frame.finish(loops, interrupted: .milliseconds(500))
            }
        }
    }

    /// The loops get the first positions before any listener starts.
    private func watchSwitch(_ control: LoopBound<AgentControl>, _ loops: LoopGroup<AgentLoop>) {
        guard let file = switchFile else { return }
        let (log, loop) = (log, control.loop)
        _ = control.sync {
            $0.switchWatcher = SwitchWatcher(file, log: log, on: loop) { positions in
                loops.post { $0.use(positions) }
            }
        }
    }

    /// Serves what the Services of the namespace ask for.
    private func find(
        _ account: PodAccount, _ tls: TLSIdentity?, _ control: LoopBound<AgentControl>, _ loops: LoopGroup<AgentLoop>,
        _ placement: AgentPlacement
    ) {
        let (log, status, loop) = (log, status, control.loop)
        let taken = Set(configuration.listeners.map(\.endpointID))
        status.note(["the services of Kubernetes"], on: -1)
        loops.post {
            $0.onRefusal = { endpoint, reason in
                control.post { $0.services?.endpoint(endpoint, isRefused: reason) }
            }
        }
        control.post {
            let services = ServiceWatcher(account, tls: tls, besides: taken, log: log, on: loop) {
                placement.serve($0)
                status.note([], on: -1)
            }
            $0.start(services)
        }
    }

    /// An address that is already in use does not stop the agent, because the tunnels matter more than this port.
    private func listen(_ control: LoopBound<AgentControl>) {
        guard configuration.server.enabled else { return }
        do throws(BindFailure) {
            try Binding.listen(at: configuration.server.bindAddr, key: "server.bind_addr", on: control) {
                control, address throws(EngineError) in try control.listen(at: address)
            }
        } catch {
            log.warn("cannot serve metrics and health checks") { $0.add("error", error.description) }
        }
    }

    /// How many ports after the usual one are tried, for several agents on one machine.
    private static let portsForAgents: UInt16 = 50

    /// Serves the inspector, and shows its address. The tunnels matter more, so an error does not stop the agent.
    private func inspect(_ control: LoopBound<AgentControl>) {
        var address = configuration.inspect.bindAddr
        let isUsual = address == InspectConfiguration().bindAddr
        let last = isUsual ? address.port + Self.portsForAgents : address.port
        while true {
            do throws(BindFailure) {
                let bound = try Binding.listen(at: address, key: "inspect.bind_addr", on: control) {
                    control, address throws(EngineError) in try control.inspect(at: address)
                }
                address.port = bound[0].port
                let secret = control.sync { $0.secret } ?? ""
                return log.write(.info, .inspecting) { $0.add("url", "http://\(Self.shown(address))/#\(secret)") }
            } catch {
                guard address.port < last else {
                    return log.warn("cannot serve the inspector") { $0.add("error", error.description) }
                }
                address.port += 1
            }
        }
    }

    /// The address for a browser on this machine.
    private static func shown(_ address: HostPort) -> HostPort {
        HostKind.isWildcard(address.host) ? HostPort(host: "localhost", port: address.port) : address
    }

    private func occupy(_ loops: LoopGroup<AgentLoop>, _ tls: AgentTLS) {
        let (configuration, log, mainThread, names) = (configuration, log, mainThread, live.names)
        let (inspection, status, switchReport) = (inspection, status, switchReport)
        let heads = ByteBudget(bytes: SystemLimits.current.heads)
        let faults = AgentFaults()
        for (index, member) in loops.members.enumerated() {
            member.loop.sync {
                member.value = AgentLoop(
                    loop: member.loop, index: index, configuration: configuration, heads: heads, tls: tls, log: log,
                    names: names, faults: faults, inspection: inspection, status: status, switchReport: switchReport,
                    mainThread: mainThread)
            }
        }
    }
}
