// SPDX-License-Identifier: MIT
// What parts of a node report for the list of problems: a limit that refuses clients, two machines with one token. Any
// thread. A report lasts for a while after it was last made.

import PikoCore
import PikoEngine
import Synchronization

/// The reports of a node.
final class ProblemReports: Sendable {
    /// Maximum number of expiring reports of one kind, because strangers cause some of them.
    private static let maxPerKind = 200

    private struct Entry {
        var report: NodeFacts.Report
        /// In seconds of a monotonic clock.
        var end: Double
    }

    /// By kind and key.
    private let entries = Mutex<[String: [String: Entry]]>([:])

    /// - Parameters:
    ///   - about: the kind, such as "disk"; ReportedProblems.swift has the text of each.
    ///   - key: tells it apart from others with the same subject.
    ///   - duration: seconds for which it lasts; infinite: until `remove`.
    func add(_ about: String, _ subject: String, _ detail: String, key: String? = nil, for duration: Double) {
        let (now, key) = (Self.now, key ?? subject)
        entries.withLock { entries in
            let old = entries[about]?[key]
            guard old != nil || duration.isInfinite || entries[about]?.count ?? 0 < Self.maxPerKind else { return }
            let since = old.flatMap { $0.end > now ? $0.report.since : nil } ?? TokenClock.now.rounded(.down)
            entries[about, default: [:]][key] = Entry(
                report: .init(about, subject, detail, since: since), end: now + duration)
        }
    }

    func remove(_ about: String, _ key: String) {
        entries.withLock { $0[about]?[key] = nil }
    }

    private static var now: Double { Double(EventLoop.nanoseconds) / 1e9 }

    /// Those that have not expired.
    var current: [NodeFacts.Report] {
        let now = Self.now
        let current = entries.withLock { entries in
            entries = entries.mapValues { $0.filter { $0.value.end > now } }
            return entries
        }
        return current.values.flatMap(\.values).map(\.report).sorted { ($0.about, $0.subject) < ($1.about, $1.subject) }
    }
}
