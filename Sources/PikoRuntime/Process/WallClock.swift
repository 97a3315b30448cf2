// SPDX-License-Identifier: MIT
// Reads the wall clock. Any thread. Use the loop's clock to measure durations.

import Glibc
import PikoCore

extension WallTime {
    package static var now: WallTime {
        var time = timespec()
        clock_gettime(CLOCK_REALTIME, &time)
        return WallTime(unixSeconds: Double(time.tv_sec) + Double(time.tv_nsec / 1000) / 1e6)
    }

    /// The value of a Date field. Slow: code that answers often should keep an HTTPDate instead.
    package var httpDate: String {
        var date = HTTPDate()
        return String(decoding: date.text(at: Int64(wholeUnixSeconds)), as: UTF8.self)
    }
}
