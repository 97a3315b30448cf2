// SPDX-License-Identifier: MIT
// Decides which nodes of `piko test cluster` start and stop, and when. A plain value without clock or processes: takes
// events and returns steps. To replace a node, its successor is started first, so that the cluster always serves
// requests.

/// An action for one node, identified by its number.
public enum LocalClusterStep: Equatable, Sendable {
    case start(Int)
    /// Ask the node to stop gracefully.
    case stop(Int)
    /// Kill the node, because it did not stop in time.
    case kill(Int)
}

/// The nodes of a cluster on one machine.
public struct LocalClusterPlan: Sendable {
    private struct Node {
        let number: Int
        var isReady = false
        /// The node is stopped as soon as all others are ready.
        var isReplaced = false
        /// When the node is killed. Set when it was asked to stop.
        var killTime: Deadline?
    }

    /// Oldest first.
    private var nodes: [Node] = []
    private var wanted: Int
    /// Time between two replacements. 0: nodes are never replaced.
    private var churn: TimeAmount
    private var nextChurn: Deadline
    /// How long a node may take to stop before it is killed.
    private let grace: TimeAmount
    private var nextStart: Deadline = .distantPast
    private var lastNumber = 0

    /// Delay before a node that ended unexpectedly is replaced.
    public static let pause: TimeAmount = .seconds(1)

    public init(nodes: Int, churn: TimeAmount, grace: TimeAmount, now: Deadline) {
        wanted = nodes
        self.churn = churn
        self.grace = grace
        nextChurn = now + churn
    }

    // MARK: Events

    public mutating func configure(nodes: Int, churn: TimeAmount, now: Deadline) {
        wanted = nodes
        if churn != self.churn { nextChurn = now + churn }
        self.churn = churn
    }

    /// Stops all nodes and starts no more.
    public mutating func stopAll() {
        wanted = 0
        churn = .zero
    }

    public mutating func setReady(_ number: Int, _ isReady: Bool) {
        if let index = nodes.firstIndex(where: { $0.number == number }) { nodes[index].isReady = isReady }
    }

    /// Records that the process of a node has ended.
    /// - Returns: false if the node ended unexpectedly.
    @discardableResult
    public mutating func ended(_ number: Int, now: Deadline) -> Bool {
        guard let index = nodes.firstIndex(where: { $0.number == number }) else { return true }
        let wasToEnd = nodes.remove(at: index).killTime != nil
        if !wasToEnd { nextStart = now + Self.pause }
        return wasToEnd
    }

    // MARK: Steps

    /// The nodes that accept connections, oldest first.
    public var serving: [Int] { nodes.filter { $0.isReady && $0.killTime == nil }.map(\.number) }
    public var isEnded: Bool { nodes.isEmpty }

    /// Returns the steps that are due. Call it several times a second.
    public mutating func tick(now: Deadline) -> [LocalClusterStep] {
        if churn > .zero, now >= nextChurn { replaceOldest(now) }
        return stopSurplus(now) + start(now) + killOverdue(now)
    }

    /// Replaces the oldest node, unless another replacement is still in progress.
    private mutating func replaceOldest(_ now: Deadline) {
        let live = nodes.indices.filter { nodes[$0].killTime == nil }
        guard let oldest = live.first, live.allSatisfy({ nodes[$0].isReady && !nodes[$0].isReplaced }) else { return }
        nodes[oldest].isReplaced = true
        nextChurn = now + churn
    }

    private var staying: [Node] { nodes.filter { $0.killTime == nil && !$0.isReplaced } }

    private mutating func stopSurplus(_ now: Deadline) -> [LocalClusterStep] {
        let surplus = staying.prefix(max(staying.count - wanted, 0)).map(\.number)
        let areEnough = staying.count { $0.isReady } >= wanted
        var steps: [LocalClusterStep] = []
        for index in nodes.indices where nodes[index].killTime == nil {
            guard surplus.contains(nodes[index].number) || (nodes[index].isReplaced && areEnough) else { continue }
            nodes[index].killTime = now + grace
            steps.append(.stop(nodes[index].number))
        }
        return steps
    }

    private mutating func start(_ now: Deadline) -> [LocalClusterStep] {
        guard now >= nextStart else { return [] }
        return (0..<max(wanted - staying.count, 0)).map { _ in
            lastNumber += 1
            nodes.append(Node(number: lastNumber))
            return .start(lastNumber)
        }
    }

    private mutating func killOverdue(_ now: Deadline) -> [LocalClusterStep] {
        var steps: [LocalClusterStep] = []
        for index in nodes.indices where nodes[index].killTime.map({ $0 <= now }) == true {
            nodes[index].killTime = .distantFuture
            steps.append(.kill(nodes[index].number))
        }
        return steps
    }
}
