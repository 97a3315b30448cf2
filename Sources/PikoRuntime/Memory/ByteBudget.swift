// SPDX-License-Identifier: MIT
// A memory limit shared by several users. Any thread. It only counts bytes and allocates nothing.

import PikoCore
import Synchronization

/// A shared memory limit in bytes.
package final class ByteBudget: Sendable {
    private let limit: @Sendable () -> Int
    private let taken = Atomic<Int>(0)
    private let heldByOwner = Mutex<[FairShareOwner: Int]>([:])
    /// How often a request or a connection ended for lack of memory.
    package let shortages = Atomic<UInt64>(0)

    /// - Parameter bytes: is evaluated for each reservation, so that it can follow the memory limit of the process.
    package init(bytes: @autoclosure @escaping @Sendable () -> Int) { limit = bytes }

    /// Reserves bytes. Returns false, and reserves nothing, if not enough are left. Release them with `release`.
    package func take(_ count: Int) -> Bool {
        if taken.add(count, ordering: .relaxed).newValue <= limit() { return true }
        release(count)
        return false
    }

    /// An owner gets at most half of what the others leave. So none can use up the budget.
    private func take(_ count: Int, for owner: FairShareOwner?) -> Bool {
        guard let owner else { return take(count) }
        return heldByOwner.withLock { held in
            let total = held[owner, default: 0] + count
            guard total <= rest - count, take(count) else { return false }
            held[owner] = total
            return true
        }
    }

    private func release(_ count: Int, of owner: FairShareOwner?) {
        release(count)
        guard let owner else { return }
        heldByOwner.withLock { held in
            let total = held[owner, default: 0] - count
            held[owner] = total == 0 ? nil : total
        }
    }

    /// Creates a lease with an initial reservation of `count` bytes; nil if not enough are left.
    /// - Parameter owner: nil if the budget is not shared between owners.
    package func lease(_ count: Int, for owner: FairShareOwner? = nil) -> Lease? {
        let lease = Lease(of: self, for: owner)
        return lease.take(count) ? lease : nil
    }

    /// The number of bytes that are not reserved.
    var rest: Int { limit() - taken.load(ordering: .relaxed) }

    package func release(_ count: Int) { taken.subtract(count, ordering: .relaxed) }

    /// The reservations of one user. They are released when the lease is deallocated.
    package final class Lease: Sendable {
        private let budget: ByteBudget
        private let owner: FairShareOwner?
        private let held = Atomic<Int>(0)

        package init(of budget: ByteBudget, for owner: FairShareOwner? = nil) {
            self.budget = budget
            self.owner = owner
        }

        /// Reserves more bytes, like `ByteBudget.take`.
        package func take(_ count: Int) -> Bool {
            guard budget.take(count, for: owner) else { return false }
            held.add(count, ordering: .relaxed)
            return true
        }

        /// The number of bytes reserved so far.
        package var count: Int { held.load(ordering: .relaxed) }

        deinit { budget.release(held.load(ordering: .relaxed), of: owner) }
    }
}
