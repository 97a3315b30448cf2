// SPDX-License-Identifier: MIT
// Assigns an agent's listeners to its loops. They come from the configuration, and from the Services of Kubernetes. Any
// thread.

import PikoCore
import PikoEngine
import PikoRuntime
import Synchronization

/// Decides which loop serves each listener, and sends each loop its listeners.
final class ListenerLoopAssigner: Sendable {
    private struct State {
        var current: (configuration: AgentConfiguration, tls: AgentTLS)?
        /// The listeners for Kubernetes Services.
        var discovered: [ListenerConfiguration] = []
        /// The running listeners, each with the index of its loop.
        var placed: [(listener: ListenerConfiguration, loop: Int)] = []
    }

    private let loops: LoopGroup<AgentLoop>
    private let state = Mutex(State())

    init(_ loops: LoopGroup<AgentLoop>) { self.loops = loops }

    /// - Parameter tls: nil keeps the current identities.
    func applyConfiguration(_ configuration: AgentConfiguration, tls: AgentTLS?) {
        state.withLock {
            guard let tls = tls ?? $0.current?.tls else { return }
            $0.current = (configuration, tls)
            assignListeners(&$0)
        }
    }

    /// Serves these Services besides the listeners of the configuration.
    func setDiscoveredListeners(_ found: [ListenerConfiguration]) {
        state.withLock {
            $0.discovered = found
            assignListeners(&$0)
        }
    }

    /// A running listener stays on its loop; a new one goes to the loop with the fewest listeners.
    private func assignListeners(_ state: inout State) {
        guard let (current, tls) = state.current else { return }
        var configuration = current
        configuration.listeners += state.discovered

        var running = state.placed
        var placed: [(listener: ListenerConfiguration, loop: Int)] = []
        var new: [ListenerConfiguration] = []
        // A listener that replaces another one of its endpoint goes to the same loop.
        let loopOfEndpoint = Dictionary(running.map { ($0.listener.endpointID, $0.loop) }) { first, _ in first }
        for listener in configuration.listeners {
            if let index = running.firstIndex(where: { $0.listener.isSame(as: listener) }) {
                placed.append((listener, running.remove(at: index).loop))
            } else {
                new.append(listener)
            }
        }

        // With `connect.share`, all listeners run on the first loop, because a shared connection belongs to one loop.
        var counts = [Int](repeating: 0, count: configuration.connect.share ? 1 : loops.count)
        for (_, loop) in placed { counts[loop] += 1 }
        for listener in new {
            let loop = loopOfEndpoint[listener.endpointID] ?? counts.indices.min { counts[$0] < counts[$1] } ?? 0
            counts[loop] += 1
            placed.append((listener, loop))
        }

        assert(placed.count == configuration.listeners.count, "each listener runs on exactly one loop")
        state.placed = placed
        for (index, member) in loops.members.enumerated() {
            let listeners = placed.filter { $0.loop == index }.map(\.listener)
            member.post { [configuration] in $0.configure(configuration, listeners, tls: tls) }
        }
    }
}
