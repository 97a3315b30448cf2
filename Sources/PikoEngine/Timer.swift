// SPDX-License-Identifier: MIT
// A one-shot timer of a loop that is cheap to restart. Its owner must release it on the loop's thread.

internal import CUV
import PikoCore

/// Fires once each time it is armed. Loop-confined, including its deinit.
public final class Timer {
    private var raw: OpaquePointer?
    private let onFire: () -> Void

    /// `onFire` runs on the loop. Capture the timer's owner weakly or unowned to avoid a reference cycle.
    public init(on loop: EventLoop, onFire: @escaping () -> Void) {
        loop.assertCurrent()
        self.onFire = onFire
        raw = cuv_timer_new(
            loop.raw, { Unmanaged<Timer>.fromOpaque($0!).takeUnretainedValue().onFire() },
            Unmanaged.passUnretained(self).toOpaque())
    }

    deinit { cuv_timer_free(&raw) }

    /// Fires after `delay`, unless it is armed again or disarmed before. Zero: in the next loop turn.
    public func arm(_ delay: TimeAmount) {
        if let raw { cuv_timer_arm(raw, delay.milliseconds) }
    }

    public func disarm() {
        if let raw { cuv_timer_disarm(raw) }
    }

    public var isArmed: Bool { raw.map { cuv_timer_is_armed($0) } ?? false }
}
