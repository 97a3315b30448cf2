// SPDX-License-Identifier: MIT
// The Swift wrapper of a token bucket that several flows share (cuv_bucket.h).

internal import CUV
import PikoCore

/// Limits the bytes that some flows copy together. Loop-confined, including its deinit.
package final class BandwidthLimiter {
    let raw: OpaquePointer

    /// A change also applies to running flows.
    package var limit = Bandwidth.unlimited {
        didSet { if limit != oldValue { cuv_bucket_set_rate(raw, limit.bitsPerSecond / 8) } }
    }

    package init(on loop: EventLoop) {
        loop.assertCurrent()
        guard let raw = cuv_bucket_new(loop.raw) else { preconditionFailure("out of memory") }
        self.raw = raw
    }

    deinit { cuv_bucket_free(raw) }

    package var isLimited: Bool { limit != .unlimited }

    /// The time in which at least one flow has waited.
    package var waitTime: TimeAmount { .milliseconds(cuv_bucket_waited_ms(raw)) }

    /// Counts bytes that were sent without a flow.
    package func charge(_ count: Int) { cuv_bucket_charge(raw, count) }
}
