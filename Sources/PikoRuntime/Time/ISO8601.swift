// SPDX-License-Identifier: MIT
// Timestamps for JSON and status lines. Any thread.

import PikoCore

#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

package enum ISO8601 {
    package static func format(_ time: WallTime) -> String {
        Date(timeIntervalSince1970: time.unixSeconds).formatted(.iso8601)
    }

    /// Reads a time with its zone, or a date, which stands for its start in UTC.
    package static func parse(_ text: String) -> WallTime? {
        let day = "\(text.prefix(10))T00:00:00Z"
        // Before Swift 6.2, the default style refuses fractions of a second.
        let fractional = Date.ISO8601FormatStyle(includingFractionalSeconds: true)
        // Foundation reads 31 February as a day in March.
        guard let start = try? Date(day, strategy: .iso8601), start.formatted(.iso8601) == day,
            let date = text.count == 10 ? start : (try? Date(text, strategy: .iso8601)) ?? (try? fractional.parse(text))
        else { return nil }
        return WallTime(unixSeconds: date.timeIntervalSince1970)
    }
}
