// SPDX-License-Identifier: MIT
// The time of day, for Date fields. Any thread. Use the loop's clock to measure durations.

import Glibc
import PikoCore

package enum TimeOfDay {
    /// Seconds since 1970.
    package static var seconds: UInt64 { microseconds / 1_000_000 }

    /// Microseconds since 1970.
    package static var microseconds: UInt64 {
        var now = timespec()
        clock_gettime(CLOCK_REALTIME, &now)
        return UInt64(clamping: now.tv_sec) &* 1_000_000 &+ UInt64(clamping: now.tv_nsec / 1000)
    }

    /// The value of a Date field. Slow: code that answers often should keep an HTTPDate instead.
    static var date: String {
        var date = HTTPDate()
        return String(decoding: date.text(at: Int64(seconds)), as: UTF8.self)
    }
}
