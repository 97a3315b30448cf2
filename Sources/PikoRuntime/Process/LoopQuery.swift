// SPDX-License-Identifier: MIT
// Collects one value from every loop of a group and delivers all of them together. Starts and completes on one loop;
// the other loops reply by messages.

import PikoEngine

/// Collects the replies of a group's loops. Confined to the loop that started it.
package final class LoopQuery<Part: Sendable> {
    private var parts: [Part] = []
    private var missing: Int
    private let completion: ([Part]) -> Void

    private init(missing: Int, completion: @escaping ([Part]) -> Void) {
        self.missing = missing
        self.completion = completion
    }

    /// Calls `ask` with the state of each loop. `completion` runs once on `loop`, in a later loop turn; it does not run
    /// if a loop of the group has ended in the meantime.
    package static func start<State>(
        from group: LoopGroup<State>, to loop: EventLoop, ask: @escaping @Sendable (State) -> Part,
        completion: @escaping ([Part]) -> Void
    ) {
        collect(from: group, to: loop, ask: { state, reply in reply(ask(state)) }, completion: completion)
    }

    /// Like `start`, but a loop may reply in a later turn.
    package static func collect<State>(
        from group: LoopGroup<State>, to loop: EventLoop,
        ask: @escaping @Sendable (State, _ reply: @escaping @Sendable (Part) -> Void) -> Void,
        completion: @escaping ([Part]) -> Void
    ) {
        let sum = LoopBound<LoopQuery<Part>>(on: loop)
        sum.value = LoopQuery(missing: group.count, completion: completion)
        group.post { state in ask(state) { part in sum.post { $0.add(part) } } }
    }

    private func add(_ part: Part) {
        parts.append(part)
        missing -= 1
        if missing == 0 { completion(parts) }
    }
}
