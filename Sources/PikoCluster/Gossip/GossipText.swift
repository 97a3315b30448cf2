// SPDX-License-Identifier: MIT
// The metrics of the cluster and of gossip, with the names and labels of the original and a few additional ones. Pure;
// the caller passes in the counters.

import PikoCore
import PikoRuntime

extension PrometheusText {
    /// Adds the number of nodes in each status, including this one.
    package mutating func add(clusterNodes statuses: [NodeStatus]) {
        begin("piko_cluster_nodes", .gauge, "Nodes of the cluster, by status.")
        for status in [NodeStatus.active, .unreachable, .left] {
            sample([("status", status.rawValue)], statuses.count { $0 == status })
        }
    }

    package mutating func add(_ counters: GossipCounters, lostPackets: UInt64, _ nodes: [GossipNodeState]) {
        for (name, help, value) in Self.totals(counters, lostPackets) {
            begin("piko_gossip_\(name)_total", .counter, help)
            sample(value)
        }
        begin("piko_gossip_rejected_total", .counter, "Gossip messages that were refused, by reason.")
        for reason in GossipRejection.allCases { sample([("reason", reason.rawValue)], counters.rejected[reason] ?? 0) }
        begin("piko_gossip_entries", .gauge, "Entries of the gossip state, by node.")
        for node in nodes { entries(node.counts, of: node.peer.id) }
    }

    private static func totals(_ counters: GossipCounters, _ lostPackets: UInt64) -> [(String, String, UInt64)] {
        [
            ("connections_inbound", "Gossip connections from other nodes.", counters.connectionsInbound),
            ("connections_outbound", "Gossip connections to other nodes.", counters.connectionsOutbound),
            ("stream_bytes_inbound", "Bytes received over gossip connections.", counters.streamBytesInbound),
            ("stream_bytes_outbound", "Bytes sent over gossip connections.", counters.streamBytesOutbound),
            ("packet_bytes_inbound", "Bytes received in gossip packets.", counters.packetBytesInbound),
            ("packet_bytes_outbound", "Bytes sent in gossip packets.", counters.packetBytesOutbound),
            ("digest_entries_inbound", "Digest entries received by gossip.", counters.digestEntriesInbound),
            ("digest_entries_outbound", "Digest entries sent by gossip.", counters.digestEntriesOutbound),
            ("delta_entries_inbound", "State changes received by gossip.", counters.deltaEntriesInbound),
            ("delta_entries_outbound", "State changes sent by gossip.", counters.deltaEntriesOutbound),
            ("malformed_messages", "Gossip messages that were malformed.", counters.malformed),
            (
                "unanswered_digests", "Gossip digests that were ignored because there were too many.",
                counters.unanswered
            ),
            ("unknown_node_packets", "Gossip packets from unknown nodes.", counters.unknownNodePackets),
            ("lost_packets", "Gossip packets that could not be sent, or that arrived incomplete.", lostPackets),
        ]
    }

    private mutating func entries(_ counts: EntryCounts, of node: String) {
        let parts = [
            ("false", "false", counts.live), ("false", "true", counts.liveInternal), ("true", "false", counts.deleted),
            ("true", "true", counts.deletedInternal),
        ]
        for (deleted, isInternal, count) in parts {
            sample([("node_id", node), ("deleted", deleted), ("internal", isInternal)], count)
        }
    }
}
