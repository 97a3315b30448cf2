// SPDX-License-Identifier: MIT
// Drains a server node on shutdown: DrainPlan decides which steps are due, and the loops carry them out. Runs on the
// main thread, from the signal until the last tunnel has closed.

import PikoCore
import PikoEngine
import PikoRuntime

/// Shuts a node down without losing anything that can finish within the grace period.
struct ServerDrain {
    let node: ServerNode
    let control: LoopBound<ControlLoop>
    let frame: ProcessFrame<ServerLoop, ControlLoop>
    let signalledAt: Deadline

    /// Maximum time between checks. The loops wake the thread earlier when something ends.
    private static let interval: TimeAmount = .milliseconds(50)

    private var log: Log { frame.log }

    /// Blocks until the node has shut down.
    func run() {
        let gracePeriod = frame.gracePeriod()
        let grace = frame.mainThread.hasFailed ? .zero : TimeAmount(gracePeriod)
        var load = self.load()
        var plan = DrainPlan(grace: grace, now: signalledAt, arrivals: load.arrivals)
        var steps = plan.look(at: counts(load), now: Deadline.now)
        // /ready has changed by the time the log says "stopping".
        if steps.first == .drain { carryOut(steps.removeFirst(), load) }
        let open = load.open
        // People need the line if they have to wait: for open requests, or for agents that move to other nodes.
        log.write(open > 0 || node.otherNodes.count > 0 ? .info : log.detail, .stopping) {
            $0.add("grace_period", gracePeriod.configured)
            $0.add("open", open)
        }
        for hook in node.hooks.onDrain { hook() }
        while true {
            for step in steps {
                carryOut(step, load, isGraceOver: Deadline.now - signalledAt >= grace)
                if step == .end { return }
            }
            if steps.isEmpty { frame.mainThread.rest(atMost: Self.interval) }
            load = self.load()
            steps = plan.look(at: counts(load), now: Deadline.now)
        }
    }

    /// A client that is on its way to another loop is missed once.
    private func load() -> ServerLoad {
        let first = sumOfLoops()
        return first.clients > 0 ? first : sumOfLoops()
    }

    private func sumOfLoops() -> ServerLoad {
        node.loops.sync { [signalledAt] in $0.load(signalledAt: signalledAt) }
            .reduce(into: ServerLoad()) { $0.add($1) }
    }

    private func counts(_ load: ServerLoad) -> DrainCounts {
        var counts = DrainCounts()
        counts.arrivals = load.arrivals
        counts.clients = load.clients
        counts.idle = load.idle
        counts.earlier = load.earlier
        counts.laterRequests = load.laterRequests
        counts.listed = node.registry.tunnelCount
        counts.stuck = node.agents.tunnels(refusedAtLeast: DrainPlan.refusals).count(where: node.registry.isListed)
        counts.tunnels = load.tunnels
        counts.otherNodes = node.otherNodes.count
        counts.isUrged = frame.mainThread.signalCount > 1
        counts.hasLeft = node.readiness.hasLeft.load(ordering: .sequentiallyConsistent)
        return counts
    }

    private func carryOut(_ step: DrainStep, _ load: ServerLoad, isGraceOver: Bool = false) {
        switch step {
        case .drain:
            node.readiness.isServing.store(false, ordering: .sequentiallyConsistent)
            node.loops.post { $0.drain() }
            for hook in node.hooks.onServingChange { hook(false) }
            control.post { $0.announceDrain() }
        case .retireOriginals: node.loops.post { $0.retireOriginals() }
        case .stopListening:
            // The clients of a single server wait for its next process. Those of a cluster must find another node.
            SystemdSocketStore.setRetainsClosedListeners(node.otherNodes.isEmpty)
            node.loops.post { $0.stopListening() }
            log.write(log.detail, .portsClosed) {
                $0.add("clients", load.clients)
                $0.add("upstreams", load.tunnels)
            }
        case .leave: leave()
        case .end:
            if load.clients > 0 { report(load, isGraceOver ? .gracePeriodOver : .laterWorkCut) }
            frame.end(node.loops)
        }
    }

    private func leave() {
        log.write(log.detail, "leaving the cluster")
        control.post { [node] in
            $0.leave {
                node.readiness.hasLeft.store(true, ordering: .sequentiallyConsistent)
                node.mainThread.wake()
            }
        }
    }

    /// Logs what is aborted because it did not finish.
    private func report(_ load: ServerLoad, _ reason: LogEvent) {
        log.write(.warn, frame.mainThread.signalCount > 1 ? .stoppedAtOnce : reason) {
            $0.add("cut", load.clients)
            $0.add("requests", load.requests)
            $0.add("upgrades", load.upgrades)
            $0.add("tcp", load.relays)
            $0.add("idle", load.idle)
        }
    }
}
