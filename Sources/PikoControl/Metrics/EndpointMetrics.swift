// SPDX-License-Identifier: MIT
// The counters of each endpoint on a server: which one is slow, fails or is used most. The number of endpoints is
// limited (`metrics.endpoints`); all others share the name "other".

import PikoCore
import Synchronization

/// The counters of one endpoint on one loop. Used on that loop only.
final class EndpointCounters {
    /// Open requests and TCP connections.
    var open = 0
    var receivedBytes: UInt64 = 0
    var sentBytes: UInt64 = 0
    /// Requests by the first digit of their status; 0: no response was sent.
    fileprivate var requests = [UInt64](repeating: 0, count: 6)
    /// Those among them that another node has passed on, and counts, too.
    fileprivate var passedOn = [UInt64](repeating: 0, count: 6)
    /// Responses of the others that broke off, although their status said that all is well.
    private var broken: UInt64 = 0
    fileprivate let duration = HistogramCells(.latency)
    /// What the list of problems has not read yet.
    fileprivate var outcomes = RequestOutcomes()

    func ended(
        status: UInt16, nanoseconds: UInt64, received: UInt64, sent: UInt64, isPassedOn: Bool = false,
        isBroken: Bool = false, cause: StaticString? = nil
    ) {
        let kind = min(Int(status) / 100, 5)
        if !isPassedOn { outcomes.requests &+= 1 }
        if kind == 5 || isBroken {
            // An agent's own 504 names no cause, and looks like that of a service.
            (outcomes.hasFailure, outcomes.cause) = (true, cause ?? (status == 504 ? Self.timeout : nil))
            if !isPassedOn { outcomes.failed &+= 1 }
        }
        if isBroken, kind != 5, !isPassedOn { broken &+= 1 }
        requests[kind] &+= 1
        if isPassedOn { passedOn[kind] &+= 1 }
        duration.observe(nanoseconds)
        receivedBytes &+= received
        sentBytes &+= sent
    }

    private static let timeout: StaticString = "a timeout (504) of the service or of its listener"

    /// An upstream has sent a response head.
    func answered(status: UInt16) {
        outcomes.hasAnswer = true
        if status < 500 { outcomes.hasSuccess = true }
    }

    /// An agent has accepted a TCP connection.
    func connected(isPassedOn: Bool) {
        answered(status: 101)
        if !isPassedOn { outcomes.requests &+= 1 }
    }

    /// A client of this node has left while it waited for the response head.
    func abandoned(after nanoseconds: UInt64) {
        outcomes.abandoned &+= 1
        outcomes.longestWait = max(outcomes.longestWait, nanoseconds)
    }

    /// Counts the end of a TCP connection.
    func connectionEnded(received: UInt64, sent: UInt64) {
        open -= 1
        receivedBytes &+= received
        sentBytes &+= sent
    }

    fileprivate var snapshot: EndpointSnapshot {
        EndpointSnapshot(
            open: open, receivedBytes: receivedBytes, sentBytes: sentBytes, requests: requests,
            passedOn: passedOn, broken: broken, duration: duration.histogram)
    }
}

/// The counters of all endpoints on one loop.
final class EndpointMetrics {
    private let names: EndpointNames
    private var counters: [String: EndpointCounters] = [:]
    /// For endpoints with an agent that came after the limit.
    private let late = EndpointCounters()
    /// For names that no agent serves.
    private let other = EndpointCounters()

    init(_ names: EndpointNames) { self.names = names }

    /// Returns the counters of an endpoint.
    /// - Parameter exists: the endpoint has an agent. Others get no counters of their own, because clients can send
    ///   arbitrary names.
    func counters(of endpoint: String, exists: Bool) -> EndpointCounters {
        if let known = counters[endpoint] { return known }
        guard exists else { return other }
        guard names.admit(endpoint) else { return late }
        let new = EndpointCounters()
        counters[endpoint] = new
        return new
    }

    /// Returns the outcomes since the last call. Endpoints that came after the limit have an empty name.
    func takeOutcomes() -> [(endpoint: String, outcomes: RequestOutcomes)] {
        var all: [(endpoint: String, outcomes: RequestOutcomes)] = []
        func take(_ endpoint: String, _ counters: EndpointCounters) {
            guard !counters.outcomes.isEmpty else { return }
            all.append((endpoint, counters.outcomes))
            counters.outcomes = RequestOutcomes()
        }
        for (endpoint, counters) in counters { take(endpoint, counters) }
        take("", late)
        return all
    }

    /// Forgets endpoints that are gone.
    func forget(_ names: Set<String>) { for name in names { counters[name] = nil } }

    var snapshot: [String: EndpointSnapshot] {
        var all = parts
        if let late = all.removeValue(forKey: "") { all["other", default: EndpointSnapshot()].add(late) }
        return all
    }

    /// The same, but with the endpoints that came after the limit under an empty name.
    var parts: [String: EndpointSnapshot] {
        var all = counters.mapValues(\.snapshot)
        all["other", default: EndpointSnapshot()].add(other.snapshot)
        all[""] = late.snapshot
        return all
    }
}

/// The endpoints with counters of their own. Any thread.
final class EndpointNames: Sendable {
    private let limit: Int
    private let names = Mutex<Set<String>>([])

    init(limit: Int) { self.limit = limit }

    /// If the limit is reached, makes room for new endpoints. Returns the names that have no counters any more.
    /// - Parameter isServed: whether an endpoint has an agent now. Only those keep their counters.
    func makeRoom(keeping isServed: (String) -> Bool) -> Set<String> {
        let all = names.withLock { $0 }
        guard all.count >= limit else { return [] }
        let former = all.filter { !isServed($0) }
        names.withLock { $0.subtract(former) }
        return former
    }

    fileprivate func admit(_ name: String) -> Bool {
        names.withLock { $0.contains(name) || ($0.count < limit && $0.insert(name).inserted) }
    }
}

/// The counters of one endpoint, or the sum of several loops. Any thread.
struct EndpointSnapshot: Equatable, Sendable {
    var open = 0
    var receivedBytes: UInt64 = 0
    var sentBytes: UInt64 = 0
    var requests = [UInt64](repeating: 0, count: 6)
    var passedOn = [UInt64](repeating: 0, count: 6)
    var broken: UInt64 = 0
    var duration = Histogram(.latency)

    mutating func add(_ more: EndpointSnapshot) {
        open += more.open
        receivedBytes &+= more.receivedBytes
        sentBytes &+= more.sentBytes
        for index in requests.indices {
            requests[index] &+= more.requests[index]
            passedOn[index] &+= more.passedOn[index]
        }
        broken &+= more.broken
        duration.add(more.duration)
    }
}

extension PrometheusText {
    /// The original has no such metrics.
    mutating func add(_ endpoints: [String: EndpointSnapshot]) {
        let all = endpoints.sorted { $0.key < $1.key }.map { (labels: [("endpoint", $0.key)], snapshot: $0.value) }
        begin("piko_endpoint_requests_total", .counter, "Completed requests, by endpoint and class of status code.")
        for (labels, snapshot) in all {
            for (index, count) in snapshot.requests.enumerated() where count > 0 {
                sample(labels + [("status", index == 0 ? "none" : "\(index)xx")], count)
            }
        }
        begin(
            "piko_endpoint_request_duration_seconds", .histogram,
            "Time from the request head to the end of the response.")
        for (labels, snapshot) in all { sample(labels, snapshot.duration, .latency) }
        begin("piko_endpoint_received_bytes_total", .counter, "Bytes received from clients, by endpoint.")
        for (labels, snapshot) in all { sample(labels, snapshot.receivedBytes) }
        begin("piko_endpoint_sent_bytes_total", .counter, "Bytes sent to clients, by endpoint.")
        for (labels, snapshot) in all { sample(labels, snapshot.sentBytes) }
        begin("piko_endpoint_open", .gauge, "Open requests and TCP connections, by endpoint.")
        for (labels, snapshot) in all { sample(labels, snapshot.open) }
    }
}
