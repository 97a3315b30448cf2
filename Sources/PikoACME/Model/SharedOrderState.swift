// SPDX-License-Identifier: MIT
// The shared table's entry about the orders of one certificate: which node is ordering it, the recent failures, and
// when to renew it. Pure, usable on any thread.

import PikoCore

struct SharedOrderState: Equatable, Sendable {
    /// The node that has claimed the order; empty if there is no claim.
    var member = ""
    /// A counter that the node with the claim increments regularly, to show that it is alive.
    var heartbeat: UInt64 = 0
    /// 1 if the node with the claim stopped in the middle of its order, otherwise 0. After such an interruption, the
    /// next node takes over with less delay.
    var cut: UInt64 = 0
    /// The last time at which a node that may not order certificates itself asked its peers to order this one.
    var wanted: WallTime = .epoch
    /// When the name's first certificate was ordered, for the weekly quota; `.epoch` if the name is not counted.
    var begun: WallTime = .epoch
    /// The number of consecutive failures, and the time and reason of the last one.
    var failures: UInt64 = 0
    var failed: WallTime = .epoch
    var reason = ""
    /// When the CA first found no DNS record, since the last issuance.
    var unresolved: WallTime = .epoch
    /// The times of the last orders that the CA refused.
    var refused: [WallTime] = []
    /// The last times when the certificate was issued.
    var issued: [WallTime] = []
    /// No order may start before this time, because the CA has sent `Retry-After`.
    var pausedUntil: WallTime = .epoch
    /// When the CA advises to renew the certificate, and when to query it for new advice. Both are `.epoch` if unknown.
    var renewal: WallTime = .epoch
    var nextQuery: WallTime = .epoch

    private static var numbers: [(name: String, path: WritableKeyPath<SharedOrderState, UInt64>)] {
        [
            ("beat", \.heartbeat), ("cut", \.cut), ("wanted", \.wanted.stored), ("begun", \.begun.stored),
            ("failures", \.failures),
            ("failed", \.failed.stored), ("paused_until", \.pausedUntil.stored), ("renewal", \.renewal.stored),
            ("question", \.nextQuery.stored), ("unresolved", \.unresolved.stored),
        ]
    }

    private static var times: [(name: String, path: WritableKeyPath<SharedOrderState, [WallTime]>)] {
        [("refused", \.refused), ("issued", \.issued)]
    }

    init() {}

    /// The stored form, such as "member=a1 beat=3". Fields with default values are omitted.
    var text: String {
        let numbers = Self.numbers.filter { self[keyPath: $0.path] > 0 }.map { "\($0.name)=\(self[keyPath: $0.path])" }
        let times = Self.times.filter { !self[keyPath: $0.path].isEmpty }.map { field in
            "\(field.name)=\(self[keyPath: field.path].map { String($0.stored) }.joined(separator: ","))"
        }
        let reason = reason.isEmpty ? [] : ["reason=\(PercentEncoding.pathSegment(reason))"]
        return (["member=\(member)"] + numbers + times + reason).joined(separator: " ")
    }

    /// Parses the stored form. Unknown fields are skipped, because a newer version may have written them.
    init(_ text: String) {
        for field in text.split(separator: " ") {
            let parts = field.split(separator: "=", maxSplits: 1)
            guard parts.count == 2 else { continue }
            if parts[0] == "member" { member = String(parts[1]) }
            if parts[0] == "reason", let text = PercentEncoding.decode(parts[1].utf8) {
                reason = String(decoding: text, as: UTF8.self)
            }
            if let times = Self.times.first(where: { $0.name == parts[0] }) {
                let numbers = parts[1].split(separator: ",").compactMap { UInt64($0) }.suffix(5)
                self[keyPath: times.path] = numbers.map { WallTime(unixSeconds: $0) }
            }
            if let number = Self.numbers.first(where: { $0.name == parts[0] }), let value = UInt64(parts[1]) {
                self[keyPath: number.path] = min(value, 1 << 62)
            }
        }
    }

    /// This state with the claim released and marked as interrupted.
    var interrupted: SharedOrderState {
        var orderState = self
        orderState.member = ""
        orderState.cut = 1
        return orderState
    }

    /// Returns a copy in which timestamps in the future are replaced by `now`. Such timestamps come from a node whose
    /// clock was ahead, and would block orders until that time.
    func clampingFutureTimes(now: WallTime) -> SharedOrderState {
        let latest = now + .minutes(10)
        guard
            failed > latest || wanted > latest || begun > latest || refused.last ?? .epoch > latest
                || issued.last ?? .epoch > latest || nextQuery > now + .days(2)
        else { return self }

        var orderState = self
        if failed > latest { orderState.pausedUntil = max(orderState.pausedUntil - (failed - now), .epoch) }
        for path in [\SharedOrderState.failed, \.wanted, \.begun] where orderState[keyPath: path] > latest {
            orderState[keyPath: path] = now
        }
        for (_, path) in Self.times {
            orderState[keyPath: path] = orderState[keyPath: path].map { $0 > latest ? now : $0 }
        }
        if nextQuery > now + .days(2) { orderState.nextQuery = now }
        return orderState
    }
}

extension WallTime {
    /// The stored form: seconds since 1970.
    fileprivate var stored: UInt64 {
        get { wholeUnixSeconds }
        set { self = WallTime(unixSeconds: newValue) }
    }
}
