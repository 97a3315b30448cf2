// SPDX-License-Identifier: MIT
// When a certificate is renewed, and when an order that has failed is tried again. Keeps to what Let's Encrypt asks of
// its users. Pure; times are seconds since 1970.

import PikoCore

/// From when to when a certificate is valid.
struct ValidityPeriod: Equatable, Sendable {
    let start: UInt64
    let end: UInt64

    init(start: UInt64, end: UInt64) {
        self.start = start
        self.end = max(start, end)
    }

    var length: UInt64 { end - start }

    /// When to renew a certificate if its CA gives no advice: after two thirds of its lifetime.
    var renewal: UInt64 { end - length / 3 }

    /// Later advice does not count, so that time is left for failures.
    var latestRenewal: UInt64 { end - length / 6 }

    /// The longest pause between two orders. A certificate for six days could not wait for a day.
    var maxPause: UInt64 { min(max(length / 24, 3600), RetryBackoff.maximum) }
}

/// The pause after failures: a minute, ten minutes, 100 minutes, and then half a day, so that no day on which the
/// CA works is missed. That is well within the limit of 5 failed proofs of a name in an hour.
enum RetryBackoff {
    static let maximum: UInt64 = 43_200
    /// How often an CA may refuse a name in an hour, whoever wants to try again.
    private static let hourly = 4

    /// When the next try is permitted, however often piko is started or reloaded.
    static func afterRefusals(_ times: [UInt64]) -> UInt64 {
        times.count < hourly ? 0 : times[times.count - hourly] + 3600
    }

    /// - Parameter failures: in a row; at least 1.
    static func seconds(after failures: UInt64, atMost limit: UInt64 = maximum) -> UInt64 {
        let pauses: [UInt64] = [60, 600, 6000]
        return min(failures <= 3 ? pauses[Int(max(failures, 1)) - 1] : maximum, limit)
    }
}

/// How often the same certificate is ordered. Let's Encrypt issues it five times in seven days.
enum IssuanceLimit {
    static let week: UInt64 = 7 * 86_400
    /// The pause after the first, second, third and fourth certificate of a week, as a part of it. The second one may
    /// follow at once, because the CA can take the first one back.
    private static let pauses: [UInt64] = [0, 168, 7, 3]

    /// When the next order may begin.
    /// - Parameters:
    ///   - times: when the certificate was issued before.
    ///   - life: seconds for which it is valid; nil: not known. An CA of your own may issue some for a day.
    static func next(after times: [UInt64], life: UInt64?, now: UInt64) -> UInt64 {
        let week = min(life.map { $0 / 6 * 7 } ?? week, week)
        let recent = times.filter { $0 + week > now }
        guard let last = recent.last else { return 0 }
        if recent.count > pauses.count { return recent[recent.count - pauses.count - 1] + week }
        let part = pauses[recent.count - 1]
        return part == 0 ? 0 : last + week / part
    }
}

/// An CA's advice when to renew a certificate (RFC 9773).
struct RenewalAdvice: Equatable, Sendable {
    /// When to renew.
    let renewal: UInt64
    /// When to ask again.
    let next: UInt64

    /// Seconds until the next query if the CA does not say, or does not answer.
    static let usualPause: UInt64 = 6 * 3600

    /// Reads the CA's answer. Returns nil if it contains no advice.
    /// - Parameters:
    ///   - old: the time that was chosen before. It stays if the advice permits it.
    ///   - share: a random number from 0 to 1. It spreads the renewals of many servers.
    init?(_ answer: AcmeResponse, old: UInt64, share: Double, now: UInt64) {
        guard answer.status == 200, let window = answer.object.suggestedWindow,
            let start = TimestampParser.seconds(window.start), let end = TimestampParser.seconds(window.end),
            start < end
        else { return nil }
        renewal = (start...end).contains(old) ? old : start + UInt64(Double(end - start) * min(max(share, 0), 1))
        let pause = TimestampParser.wait(answer.retryAfter, now: now) ?? Self.usualPause
        next = now + min(max(pause, 60), 86_400)
    }
}

extension CertificateState {
    init(name: String, _ span: ValidityPeriod?) {
        self.init(name: name, end: span?.end)
        notice = min(notice, (span?.length ?? .max) / 6)
    }
}
