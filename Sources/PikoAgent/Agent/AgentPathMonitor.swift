// SPDX-License-Identifier: MIT
// The shell of `PathCheckSchedule`: one timer for the process, and messages to the worker loops. Control loop only.

import PikoClient
import PikoCore
import PikoEngine
import PikoRuntime

final class AgentPathMonitor {
    private let loops: LoopGroup<AgentLoop>
    private let loop: EventLoop
    private var schedule: PathCheckSchedule = PathCheckSchedule()
    /// nil after `stop`.
    private var timer: Timer?

    init(loops: LoopGroup<AgentLoop>, on loop: EventLoop) {
        self.loops = loops
        self.loop = loop
        timer = Timer(on: loop) { [unowned self] in collectActivity() }
    }

    func stop() { timer = nil }

    func recordUse() {
        guard schedule.recordUse(now: loop.now) else { return }
        loops.post { $0.isInUse = true }
        timer?.arm(PathCheckSchedule.interval)
    }

    func pathDidFail(_ failure: PathCheckSchedule.Failure, listeners: Int) {
        if schedule.pathDidFail(failure, listeners: listeners, now: loop.now) { loops.post { $0.pingAllTunnels() } }
    }

    private func collectActivity() {
        LoopQuery.start(from: loops, to: loop) {
            (index: $0.index, activity: $0.takeActivity())
        } completion: { [weak self] parts in
            self?.intervalDidPass(activity: parts.sorted { $0.index < $1.index }.map(\.activity))
        }
    }

    private func intervalDidPass(activity: [PathCheckSchedule.LoopActivity]) {
        switch schedule.intervalDidPass(loops: activity, now: loop.now) {
        case .ping(let index, let tunnel):
            loops.members[index].post { (state: AgentLoop) in state.ping(tunnel: tunnel) }
        case .wait: break
        case .stop:
            loops.post { $0.isInUse = false }
            return
        }
        timer?.arm(PathCheckSchedule.interval)
    }
}
