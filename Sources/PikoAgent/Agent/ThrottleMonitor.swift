// SPDX-License-Identifier: MIT
// Detects that a listener's bandwidth limit slows its clients down. Loop-confined.

import PikoCore
import PikoEngine

/// A short burst waits for the limit, too, but no user notices that. So only a quarter of an interval counts.
final class ThrottleMonitor {
    private static let interval: TimeAmount = .seconds(2)

    private var timer: Timer?
    private var waitTime: TimeAmount

    init(_ limiter: BandwidthLimiter, on loop: EventLoop, onThrottled: @escaping () -> Void) {
        waitTime = limiter.waitTime
        timer = Timer(on: loop) { [unowned self] in
            if limiter.waitTime - waitTime >= Self.interval / 4 { onThrottled() }
            waitTime = limiter.waitTime
            timer?.arm(Self.interval)
        }
        timer?.arm(Self.interval)
    }
}
