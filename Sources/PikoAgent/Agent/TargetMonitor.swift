// SPDX-License-Identifier: MIT
// Probes and reports the targets of a network listener whose dials time out, as `OutageMonitor` does for the one
// service of other listeners. `UnresponsiveTargets` decides. Loop-confined.

import PikoCore
import PikoEngine
import PikoRuntime

final class TargetMonitor {
    /// A connection attempt that sends nothing.
    private struct Probe {
        let timeout: Timer
        var resolver: Resolver?
        var dialer: Dialer?
    }

    private let loop: EventLoop
    private let log: Log
    private var table = UnresponsiveTargets()
    private var probes: [NetworkTarget: Probe] = [:]
    private var timer: Timer?
    var onReport: (TargetHealth) -> Void = { _ in }

    /// What may be probed; nil while the listener is disabled or has ended.
    var list: TargetAllowList? {
        didSet {
            for target in table.targets where list?.permits(target) != true {
                cancelProbe(of: target)
                table.remove(target).forEach(onReport)
            }
        }
    }

    init(log: Log, on loop: EventLoop) {
        self.log = log
        self.loop = loop
    }

    /// The target has accepted or refused a connection.
    func didRespond(_ target: NetworkTarget) {
        cancelProbe(of: target)
        table.didRespond(target).forEach(onReport)
    }

    /// A session's dial has ended without a response after a second or more.
    /// - Parameter hasTimedOut: false if the client gave up first.
    func dialDidStall(_ target: NetworkTarget, hasTimedOut: Bool) {
        guard let list, list.permits(target) else { return }
        table.dialDidStall(target, isListed: list.names(target), now: loop.now).forEach(onReport)
        guard table.contains(target) else { return log.recordLimitReached(.unresponsiveTargets) }

        if hasTimedOut { table.didTimeOut(target, now: loop.now).forEach(onReport) } else { startProbe(of: target) }
        if timer == nil { scheduleProbes() }
    }

    private func scheduleProbes() {
        timer = Timer(on: loop) { [unowned self] in
            table.targets.forEach(startProbe)
            if table.targets.isEmpty { timer = nil } else { scheduleProbes() }
        }
        timer?.arm(UnresponsiveTargets.probeInterval)
    }

    private func startProbe(of target: NetworkTarget) {
        guard probes[target] == nil else { return }
        let timeout = Timer(on: loop) { [unowned self] in probeDidFail(target) }
        timeout.arm(UnresponsiveTargets.probeTimeout)
        probes[target] = Probe(timeout: timeout)

        switch target.host {
        case .address(let address):
            dial(target, at: [SocketAddress(host: address.description, port: target.port)].compactMap(\.self))
        case .name(let name):
            probes[target]?.resolver = Resolver.resolve(host: name, port: target.port, on: loop) { [self] in
                probes[target]?.resolver = nil
                dial(target, at: (try? $0.get()) ?? [])
            }
        }
    }

    /// A probe obeys the allowlist like a session.
    private func dial(_ target: NetworkTarget, at addresses: [SocketAddress]) {
        let permitted = addresses.filter { list?.permits(target, at: NumericAddress($0)) == true }
        guard !permitted.isEmpty else { return probeDidFail(target) }

        let dialer = Dialer.dial(permitted, timeout: .zero, on: loop) { [self] in
            probes[target]?.dialer = nil
            switch $0 {
            case .success(let connection):
                connection.close()
                didRespond(target)
            case .failure(let error): if error.cause == .refused { didRespond(target) } else { probeDidFail(target) }
            }
        }
        // The dial may have ended already, and the probe with it.
        probes[target]?.dialer = dialer
    }

    private func probeDidFail(_ target: NetworkTarget) {
        cancelProbe(of: target)
        table.didTimeOut(target, now: loop.now).forEach(onReport)
    }

    private func cancelProbe(of target: NetworkTarget) {
        guard let probe = probes.removeValue(forKey: target) else { return }
        probe.resolver?.cancel()
        probe.dialer?.cancel()
    }

    func stop() {
        list = nil
        timer = nil
    }
}
