// SPDX-License-Identifier: MIT
// The buffer budget that all loops of the process share (cuv_memory.h). Any thread.

internal import CUV
import PikoCore
import Synchronization

private struct Handler: Sendable {
    let run: @Sendable () -> Void
}

private struct DiscardHandler: Sendable {
    let run: @Sendable (UInt64) -> Void
}

private let abortHandler = Mutex<Handler?>(nil)
private let loadHandler = Mutex<Handler?>(nil)
private let discardHandler = Mutex<DiscardHandler?>(nil)

/// Throttles connections when buffer memory is short. As a last resort, it aborts some with `EngineError.noMemory`.
package enum BufferBudget {
    /// Sets the budget. The hard ceiling is twice as much.
    package static func setLimit(toBytes bytes: Int) { cuv_memory_set_limit(Int64(bytes)) }

    package static var usedBytes: Int { Int(cuv_memory_read_usage().bytes) }

    /// Connections that were aborted because they made no progress while the budget was used up.
    package static var stalledAborts: UInt64 { cuv_memory_read_usage().stalled_aborts }

    /// Connections that were aborted at the hard ceiling.
    package static var ceilingAborts: UInt64 { cuv_memory_read_usage().ceiling_aborts }

    /// Runs `handler` on each loop that has aborted connections.
    package static func setAbortHandler(_ handler: @escaping @Sendable () -> Void) {
        abortHandler.withLock { $0 = Handler(run: handler) }
        cuv_memory_set_abort_handler {
            let current = abortHandler.withLock { $0 }
            current?.run()
        }
    }

    /// Runs `handler` every two seconds while connections are buffering, on one of their loops. It must not use one.
    package static func setLoadHandler(_ handler: @escaping @Sendable () -> Void) {
        loadHandler.withLock { $0 = Handler(run: handler) }
        cuv_memory_set_load_handler {
            let current = loadHandler.withLock { $0 }
            current?.run()
        }
    }
}

extension Connection {
    /// Runs `handler` with the number of bytes that a timeout has discarded, on the connection's loop.
    package static func onDiscard(_ handler: @escaping @Sendable (UInt64) -> Void) {
        discardHandler.withLock { $0 = DiscardHandler(run: handler) }
        cuv_stream_set_discard_handler { count in discardHandler.withLock { $0 }?.run(count) }
    }

    /// The owner whose share of the buffer budget this connection uses. The streams of a tunnel inherit it.
    package var bufferOwner: FairShareOwner {
        get { stream.map { FairShareOwner(hash: cuv_stream_account($0)) } ?? .unknown }
        set { if let stream { cuv_stream_set_account(stream, newValue.hash) } }
    }
}
