// SPDX-License-Identifier: MIT
// Decides whether an event repeats, such as a crash or a cut tunnel. Pure; times are in seconds since 1970.

/// An event that has happened several times, and probably will again.
struct Recurrence {
    /// Three events within `window` seconds are a loop.
    static let minEvents = 3
    static let window = 600.0
    /// For how many seconds, and up to which number, events are kept.
    static let memory = 1_800.0
    static let maxEvents = 6
    /// Minimum seconds without an event after which the loop is over.
    private static let minCalm = 30.0

    let first: Double
    /// Seconds between the last events.
    let interval: Double

    /// Returns nil if the events are too few or too old.
    init?(_ times: [Double], now: Double) {
        let times = times.sorted()
        guard times.count >= Self.minEvents else { return nil }
        let last = Array(times.suffix(Self.minEvents))
        let longest = max(last[1] - last[0], last[2] - last[1])
        // Supervisors double their pause after each crash.
        guard last[2] - last[0] < Self.window, now - last[2] < max(Self.minCalm, 2.5 * longest) else { return nil }
        first = times[0]
        interval = (last[2] - last[0]) / 2
    }
}
