// SPDX-License-Identifier: MIT
// A node's lifecycle state: whether it has joined its cluster, serves clients, or has left. Any thread.

import PikoCore
import PikoEngine
import PikoTokens
import Synchronization

extension ClusterConfiguration {
    var readsTableAtStart: Bool { !gossip.keys.isEmpty && !join.isEmpty }
}

final class Readiness: Sendable {
    /// The node is serving and not draining.
    let isServing = Atomic<Bool>(false)
    /// The node has joined its cluster, or is the first or only node in it.
    let hasCluster = Atomic<Bool>(false)
    /// The node has met a peer, and lacks its routes or its table. Meaningless once `hasCluster` is set.
    let awaitsPeerState = Atomic<Bool>(false)
    /// The other nodes know that this node is leaving.
    let hasLeft = Atomic<Bool>(false)
    /// A larger part of the cluster is ready, and this node cannot reach it.
    let isInMinority = Atomic<Bool>(false)
    /// The queries, one each second, that some worker loop has not answered yet. A paused process sends none, and a
    /// busy loop answers in its next iteration, so only a blocked loop lets them add up.
    let unansweredQueries = Atomic<Int>(0)
    /// The node has not been ready yet, and lacks a key set that a ready peer has.
    let lacksKeySetOfPeer = Atomic<Bool>(false)
    let startedAt = Deadline.now

    /// Time after which agents and requests no longer wait for a first peer: all may be offline.
    private static let joinTimeout: TimeAmount = .seconds(10)
    /// Time after which clients are accepted although the keys of their tokens could not be read.
    private static let keySetTimeout: TimeAmount = .seconds(30)
    /// The same with `lacksKeySetOfPeer`. It holds up a rolling restart, which would lose the last copy of the keys.
    private static let peerKeySetTimeout: TimeAmount = .minutes(10)

    private func hasRunLonger(than time: TimeAmount) -> Bool { Deadline.now - startedAt >= time }

    /// Whether the node has just started, and does not know its peers and their agents yet.
    var isJoining: Bool {
        !hasCluster.load(ordering: .acquiring) && (isReadingState || !hasRunLonger(than: Self.joinTimeout))
    }

    var isReadingState: Bool { awaitsPeerState.load(ordering: .acquiring) && !hasCluster.load(ordering: .acquiring) }

    /// For how much longer an unknown endpoint may be one of a peer that this node has not met. A load balancer without
    /// health checks sends requests as soon as the port is open.
    var joinWindow: TimeAmount {
        if isReadingState { return Self.joinTimeout }
        return isJoining ? startedAt + Self.joinTimeout - Deadline.now : .zero
    }

    /// Whether agents can connect. A node that restarts first reads the revocations of its cluster.
    func admitsAgents(_ configuration: @autoclosure () -> ServerConfiguration) -> Bool {
        !isJoining || !configuration().cluster.readsTableAtStart
    }

    /// Whether the node may still find peers: it is configured for a cluster, and started within the last hour. The
    /// first node of a cluster may have only gossip keys, and wait for the others to join it.
    func expectsPeers(_ cluster: ClusterConfiguration) -> Bool {
        let awaitsPeers = !cluster.gossip.keys.isEmpty && cluster.gossip.bindAddr != nil
        return (!cluster.join.isEmpty || awaitsPeers) && !hasRunLonger(than: .hours(1))
    }

    var hasBlockedLoop: Bool { unansweredQueries.load(ordering: .relaxed) > 10 }
    /// False if a supervisor should restart the process.
    var isHealthy: Bool { unansweredQueries.load(ordering: .relaxed) <= 60 }

    /// Whether a load balancer may send clients and agents.
    func isReadyForClients(_ tokens: NodeTokens) -> Bool {
        guard isServing.load(ordering: .relaxed), hasCluster.load(ordering: .relaxed) else { return false }
        if isInMinority.load(ordering: .relaxed) || hasBlockedLoop { return false }
        let timeout = lacksKeySetOfPeer.load(ordering: .relaxed) ? Self.peerKeySetTimeout : Self.keySetTimeout
        return tokens.proxy.haveKeys && tokens.upstream.haveKeys || hasRunLonger(than: timeout)
    }
}
