// SPDX-License-Identifier: MIT
// The time by the CA's clock. Each of its answers says it. If this machine's clock is wrong, certificates would
// otherwise be ordered too often, or too late. A plain value.

/// When something happens, by two clocks of this machine.
struct Moment: Equatable, Sendable {
    /// Seconds since 1970. People and time servers can change this clock at any moment.
    var date: UInt64
    /// Milliseconds of a clock that only goes forward.
    var clock: UInt64

    init(date: UInt64, clock: UInt64) {
        self.date = date
        self.clock = clock
    }
}

struct CAClock: Sendable {
    /// A smaller difference in seconds does no harm.
    private static let tolerance: Int64 = 600

    private var received: (date: UInt64, at: Moment)?

    init() {}

    /// - Parameter date: the time that the CA has named.
    mutating func receive(_ date: UInt64, at moment: Moment) { received = (date, moment) }

    private func expected(_ start: UInt64, _ since: Moment, at moment: Moment) -> UInt64 {
        start + (moment.clock - min(since.clock, moment.clock)) / 1000
    }

    /// Whether the CA has not been asked, or the clock of this machine was changed since then.
    func isDoubtful(at moment: Moment) -> Bool {
        guard let received else { return true }
        let error = Int64(clamping: moment.date) - Int64(clamping: expected(received.at.date, received.at, at: moment))
        return abs(error) > Self.tolerance
    }

    /// Seconds by which the clock of this machine is ahead; 0: it is right.
    func error(at moment: Moment) -> Int64 {
        guard let received else { return 0 }
        let error = Int64(clamping: moment.date) - Int64(clamping: expected(received.date, received.at, at: moment))
        return abs(error) > Self.tolerance ? error : 0
    }

    /// Seconds since 1970.
    func now(at moment: Moment) -> UInt64 {
        error(at: moment) == 0 ? moment.date : expected(received?.date ?? 0, received?.at ?? moment, at: moment)
    }
}
