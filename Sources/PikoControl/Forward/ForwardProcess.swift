// SPDX-License-Identifier: MIT
// Runs `piko forward`: listens on local ports, waits for a signal, drains the open connections and exits. Runs on the
// main thread; everything it starts lives on loops.

import PikoClient
import PikoCore
import PikoEngine

/// The forward command.
public final class ForwardProcess {
    private let live: LiveConfiguration<ForwardConfiguration>
    /// The configuration at startup.
    private let configuration: ForwardConfiguration
    private let log: Log
    private let mainThread = MainThread()
    private let status = StatusFile(of: .forward)

    public init(configuration: LiveConfiguration<ForwardConfiguration>) {
        live = configuration
        self.configuration = configuration.current
        log = configuration.log
    }

    /// Blocks until SIGTERM or SIGINT arrives, then returns 0. Returns 1 if it cannot listen on a port.
    public func run() -> Int32 {
        let frame = ProcessFrame<ForwardLoop, ProcessSignals>(
            failed: .forwardFailed, log: log, gracePeriod: { [live] in live.current.gracePeriod },
            mainThread: mainThread, file: live.file)
        return frame.status {
            live.show()
            let loops = try LoopGroup<ForwardLoop>(count: configuration.engine.loops, name: "forward")
            let mainThread = self.mainThread
            let store = TLSStore(log: log)
            let connect = configuration.connect
            // A configuration reload may change the URL to https, so the TLS context is always created.
            let tls =
                try store.client(connect.tls, "connect.tls", towards: [connect.url])
                ?? store.client(connect.tls, "connect.tls")
            return try frame.serve(on: loops, tls: store) { loop throws(EngineError) in
                try ProcessSignals(on: loop, mainThread: mainThread)
            } start: { _ in
                try start(loops, tls)
            } reload: { _ in
                live.reload { plan in
                    let configuration = plan.configuration
                    loops.post { $0.configure(configuration) }
                }
            } drain: { _ in
                // Clients are refused from then until the next process listens, which should be less than a second.
                frame.finish(loops, interrupted: .milliseconds(500), closing: 500)
            }
        }
    }

    /// Listens on a Unix socket. A single loop accepts all its connections.
    private func listen(
        atSocket address: HostPort, endpoint: String, on member: LoopBound<ForwardLoop>
    ) throws(BindFailure) {
        let failure = member.sync { state in
            EngineError.thrown { () throws(EngineError) in
                try state.listen(atSocket: address.host, endpoint: endpoint)
            }
        }
        if let failure = failure ?? nil { throw BindFailure(key: "", address: address, reason: failure) }
    }

    private func start(_ loops: LoopGroup<ForwardLoop>, _ tls: TLSIdentity) throws {
        let configuration = self.configuration
        let log = self.log
        let mainThread = self.mainThread
        let (names, status, spare) = (live.names, status, SpareConnection())
        for member in loops.members {
            member.loop.sync {
                member.value = ForwardLoop(
                    loop: member.loop, configuration: configuration, tls: tls, log: log, names: names,
                    status: status, mainThread: mainThread, spare: spare)
            }
        }
        for port in configuration.ports {
            guard let address = port.listen else { continue }
            if port.protocol == .udp {
                try Binding.listenOnce(at: address, key: "", on: loops.members[0]) {
                    state, address throws(EngineError) in try state.listen(for: port, at: address)
                }
            } else if address.isSocket {
                try listen(atSocket: address, endpoint: port.endpointID, on: loops.members[0])
            } else {
                try Binding.listen(at: address, key: "", on: loops) { state, address throws(EngineError) in
                    try state.listen(for: port, at: address)
                }
            }
            log.write(.info, .forwarding) {
                $0.add("addr", address.description)
                $0.add("endpoint_id", port.endpointID)
                if port.protocol == .udp { $0.add("protocol", "udp") }
                $0.add("url", configuration.connect.url.description)
            }
        }
        let endpoint = configuration.standardEndpoint
        if !endpoint.isEmpty { loops.members[0].post { (state: ForwardLoop) in state.joinStandard(to: endpoint) } }
        var asked: [PortConfiguration] = []
        for port in configuration.ports
        where !asked.contains(where: { $0.endpointID == port.endpointID && $0.protocol == port.protocol }) {
            asked.append(port)
        }
        loops.members[0].post { [asked] (state: ForwardLoop) in state.ask(about: asked[...]) }
    }
}
