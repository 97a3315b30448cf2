// SPDX-License-Identifier: MIT
// The memory that the requests of one loop share: free buffers, and a budget for long heads. Loop-confined.

import PikoCore
import PikoEngine
import PikoRuntime

struct ProxyMemory {
    /// For long heads, shared by the process's proxies.
    let heads: ByteBudget
    /// When a lack of memory was last logged, by the loop's clock.
    fileprivate var lastShortage: Deadline = .distantPast
    /// Free buffers for requests in progress. A request returns its buffer when its response begins.
    fileprivate var free: [HeadWriter] = []

    init(heads: ByteBudget) { self.heads = heads }
}

extension HTTPProxy {
    /// Bytes. Heads up to this length do not count towards the memory for long heads.
    static let freeHead = 32 * 1024

    /// Accounts for the memory that `head` needs for `more` bytes. Returns false if the memory for long heads is used
    /// up. The memory is released together with the head's.
    func reserve(_ more: Int, in head: HeadWriter) -> Bool {
        let bytes = head.capacity(for: more)
        if let lease = head.attachment as? ByteBudget.Lease {
            return lease.count >= bytes || lease.take(bytes - lease.count)
        }
        head.attachment = memory.heads.lease(bytes)
        return head.attachment != nil
    }

    func takeMessage() -> HeadWriter { memory.free.popLast() ?? HeadWriter() }

    func recycle(_ message: HeadWriter) {
        message.release()
        if memory.free.count < 256 { memory.free.append(message) }
    }

    /// Returns the memory of a head that was read.
    func recycle(_ bytes: HeadReader.Bytes) {
        if let copy = bytes.copy { recycle(copy) }
        if let repaired = bytes.repaired { recycle(repaired) }
    }

    /// Counts a request or connection that ended because memory is used up, and logs it at most once per second.
    package func recordShortage() {
        metrics?.count(.memory)
        memory.heads.shortages.add(1, ordering: .relaxed)
        guard loop.now - memory.lastShortage >= .seconds(1) else { return }
        memory.lastShortage = loop.now
        log.warn("memory for requests is used up: aborted the slowest ones or refused long heads") {
            $0.add("limit_bytes", SystemLimits.current.buffers)
        }
    }
}
