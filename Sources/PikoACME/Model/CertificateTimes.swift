// SPDX-License-Identifier: MIT
// When a certificate is renewed, and when a failed order is retried. The values follow the integration guide and the
// rate limits of Let's Encrypt. Pure; times are whole seconds.

import PikoCore

/// The period in which a certificate is valid, from its `notBefore` to its `notAfter` time.
struct ValidityPeriod: Equatable, Sendable {
    let start: WallTime
    let end: WallTime

    init(start: WallTime, end: WallTime) {
        self.start = start
        self.end = max(start, end)
    }

    var length: TimeAmount { end - start }

    /// When to renew a certificate if its CA gives no advice: after two thirds of its lifetime.
    var renewal: WallTime { end - length.divided(by: 3) }

    /// The latest renewal time, even if the CA suggests a later one. It leaves time for retries.
    var latestRenewal: WallTime { end - length.divided(by: 6) }

    /// The maximum backoff after failed orders. It is shorter for short-lived certificates.
    var maxPause: TimeAmount { min(max(length.divided(by: 24), .hours(1)), RetryBackoff.maximum) }
}

/// The backoff after failed orders: 1, 10 and 100 minutes, then 12 hours. That gives two attempts each day, and stays
/// below Let's Encrypt's limit of 5 failed validations for each name in an hour.
enum RetryBackoff {
    static let maximum: TimeAmount = .hours(12)
    /// Maximum number of refused orders for one name in an hour, across all nodes.
    private static let hourly = 4

    /// The earliest time at which another order stays within the hourly limit of refused orders. Unlike the backoff,
    /// this limit also holds across restarts and reloads.
    static func earliestRetry(afterRefusals times: [WallTime]) -> WallTime {
        times.count < hourly ? .epoch : times[times.count - hourly] + .hours(1)
    }

    /// - Parameter failures: the number of consecutive failures; at least 1.
    static func delay(after failures: UInt64, atMost limit: TimeAmount = maximum) -> TimeAmount {
        let pauses: [TimeAmount] = [.minutes(1), .minutes(10), .minutes(100)]
        return min(failures <= 3 ? pauses[Int(max(failures, 1)) - 1] : maximum, limit)
    }
}

/// Spaces out the orders of one certificate, because Let's Encrypt issues at most five duplicates in seven days.
enum DuplicateCertificateLimit {
    static let week: TimeAmount = .days(7)
    /// The minimum pause after the first, second, third and fourth issuance within a week. Each value divides the week,
    /// so 168 means one hour. The value 0 means no pause, so that a revoked first certificate can be replaced at once.
    private static let pauses: [UInt64] = [0, 168, 7, 3]

    /// When the next order may begin.
    /// - Parameters:
    ///   - times: when the certificate was issued before.
    ///   - life: the certificate's lifetime; nil if it is unknown. A private CA may issue certificates for a day.
    static func earliestOrder(after times: [WallTime], lifetime life: TimeAmount?, now: WallTime) -> WallTime {
        let week = min(life.map { $0.divided(by: 6) * 7 } ?? week, week)
        let recent = times.filter { $0 + week > now }
        guard let last = recent.last else { return .epoch }

        if recent.count > pauses.count { return recent[recent.count - pauses.count - 1] + week }
        let part = pauses[recent.count - 1]
        return part == 0 ? .epoch : last + week.divided(by: part)
    }
}

/// When the CA suggests to renew a certificate (ACME Renewal Information, RFC 9773).
struct ARIRenewalSchedule: Equatable, Sendable {
    /// The time at which to renew, picked from the window that the CA suggests.
    let renewal: WallTime
    /// When to query the CA for renewal information again.
    let next: WallTime

    /// Time until the next query if the CA sends no `Retry-After`, or does not respond.
    static let usualPause: TimeAmount = .hours(6)

    /// Picks a time in the CA's suggested window. Returns nil if the response has no valid window.
    /// - Parameters:
    ///   - old: the renewal time that was picked before. It is kept if it is inside the window.
    ///   - share: a random number from 0 to 1. It spreads the renewals of many servers.
    init?(_ response: AcmeResponse, old: WallTime, share: Double, now: WallTime) {
        guard response.status == 200, let window = response.renewalWindow else { return nil }

        let (start, end) = (window.lowerBound, window.upperBound)
        let offset = UInt64((end - start).seconds * min(max(share, 0), 1))
        renewal = (start...end).contains(old) ? old : start + .seconds(offset)
        let pause = TimestampParser.parseRetryAfter(response.retryAfter, now: now) ?? Self.usualPause
        next = now + min(max(pause, .minutes(1)), .days(1))
    }
}

extension TimeAmount {
    /// Divides the duration and rounds down to whole seconds, because stored times have that precision.
    fileprivate func divided(by divisor: UInt64) -> TimeAmount { .seconds(wholeSeconds / divisor) }
}
