// SPDX-License-Identifier: MIT
// The requests of one loop that wait for an agent or a service which was here a moment ago: it may only have restarted.
// The rules have let them in already. Loop-confined.

import PikoCore
import PikoEngine

/// Requests without an upstream that may get one soon.
final class AwaitedAgents {
    /// Milliseconds between two looks.
    private static let interval: UInt64 = 100
    /// Requests that may wait for one endpoint, and of one client.
    private static let mostOfEndpoint = 2_048
    private static let mostOfClient = 1_024

    /// Milliseconds after which a node that had no agent is asked again: it may only have heard of the loss first.
    private static let timeToSpread: UInt64 = 1_000
    /// Milliseconds between two tries while a service restarts. Its agent gets none of them.
    private static let retryInterval: UInt64 = 300

    private struct Waiting {
        let receiver: any UpstreamReceiver
        let endpoint: String
        let client: NumericAddress?
        /// The nodes that had no agent when it began to wait.
        let nodes: [String]
        let since: UInt64
        let wait: UpstreamWait
    }

    private let isBack: (_ endpoint: String, _ nodes: [String]) -> Bool
    private let loop: EventLoop
    private var timer: Timer?
    private var waiting: [ObjectIdentifier: Waiting] = [:]
    private var counts: [String: Int] = [:]
    private var clientCounts: [NumericAddress?: Int] = [:]

    /// - Parameter isBack: whether there is an upstream besides these nodes, or no hope any more.
    init(on loop: EventLoop, isBack: @escaping (_ endpoint: String, _ nodes: [String]) -> Bool) {
        self.loop = loop
        self.isBack = isBack
    }

    /// Makes the receiver select again when an agent is back, or when that takes too long. Returns false if it is too
    /// late, or if too many requests wait.
    func add(_ receiver: any UpstreamReceiver, for request: UpstreamRequest, _ wait: UpstreamWait) -> Bool {
        let (client, endpoint) = (receiver.sender, request.endpoint)
        guard loop.now < wait.end, counts[endpoint, default: 0] < Self.mostOfEndpoint,
            clientCounts[client, default: 0] < Self.mostOfClient
        else { return false }
        waiting[ObjectIdentifier(receiver)] = Waiting(
            receiver: receiver, endpoint: endpoint, client: client, nodes: request.attempts.nodes, since: loop.now,
            wait: wait)
        clientCounts[client, default: 0] += 1
        counts[endpoint, default: 0] += 1
        if timer == nil { arm() }
        return true
    }

    private func arm() {
        timer = Timer(on: loop) { [unowned self] in look() }
        timer?.arm(Self.interval)
    }

    func cancel(_ receiver: any UpstreamReceiver) { _ = remove(ObjectIdentifier(receiver)) }

    private func remove(_ id: ObjectIdentifier) -> Waiting? {
        guard let one = waiting.removeValue(forKey: id) else { return nil }
        counts[one.endpoint, default: 1] -= 1
        if counts[one.endpoint] == 0 { counts[one.endpoint] = nil }
        clientCounts[one.client, default: 1] -= 1
        if clientCounts[one.client] == 0 { clientCounts[one.client] = nil }
        return one
    }

    private func look() {
        timer = nil
        let now = loop.now
        // Many requests for an endpoint usually have the same answer.
        var answers: [[String]: Bool] = [:]
        func isDue(_ one: Waiting) -> Bool {
            guard one.wait.reason == .agent else { return now &- one.since >= Self.retryInterval }
            let nodes = now &- one.since < Self.timeToSpread ? one.nodes : []
            let key = [one.endpoint] + nodes
            let answer = answers[key] ?? isBack(one.endpoint, nodes)
            answers[key] = answer
            return answer
        }
        // An earlier one may have ended it.
        for (id, one) in waiting where (isDue(one) || one.wait.end <= now) && remove(id) != nil {
            one.receiver.selectAgain()
        }
        if !waiting.isEmpty, timer == nil { arm() }
    }
}
