// SPDX-License-Identifier: MIT
// Which node answers a request to the admin port, and what the pages contain. No sockets, no clock.

import PikoCore
import TestSupport
import Testing

@testable import PikoCluster
@testable import PikoControl
@testable import PikoRuntime

@Suite(.blocking) struct AdminRouteTests {
    private let page = AdminRoute([.get], ["ready"], needs: nil) { _, _ in }

    private func route(_ target: String, isForwarded: Bool = false) -> AdminRoute.Destination {
        page.destination(of: AdminRequest(http: HTTPRequest(target), isForwarded: isForwarded), localID: "me")
    }

    @Test("forward: pages are requested from another node, but orders are not")
    func forward() {
        #expect(route("/status/gossip/nodes?forward=n1") == .node("n1"))
        #expect(route("/metrics?x=1&forward=n%201") == .node("n 1") && route("/metrics?forward=n+1") == .node("n 1"))
        #expect(route("/ready?forward=") == .node(""))
        #expect(route("/ready?forwarder=n1") == .here && route("/revoked?forward=n1") == .here)
    }

    @Test("forward: a public page of another node needs a token")
    func token() {
        #expect(page.action(for: HTTPRequest("/ready")) == nil)
        #expect(page.action(for: HTTPRequest("/ready?forward=n1")) == .read)
    }

    @Test("forward: a request for this node is answered here")
    func itself() {
        #expect(route("/ready?forward=me") == .here)
        #expect(route("/ready?forward=me", isForwarded: true) == .here)
    }

    @Test("forward: a forwarded request is not forwarded again")
    func once() { #expect(route("/ready?forward=n1", isForwarded: true) == .nowhere("this node is me, not n1")) }

    @Test("host names: those of the configuration hold for all pages but health checks")
    func hosts() {
        func admits(_ host: String, _ target: String, configured: Bool) -> Bool {
            let hosts = AdminHostAllowlist(names: ServedHosts(["admin.test"]), coverMetrics: configured)
            return Array(host.utf8).withUnsafeBytes { hosts.accepts($0, for: HTTPRequest(target)) }
        }
        for target in ["/health", "/ready"] { #expect(admits("evil.test", target, configured: true)) }
        #expect(admits("evil.test", "/metrics", configured: false))
        #expect(!admits("evil.test", "/metrics", configured: true))
        #expect(admits("admin.test", "/metrics", configured: true))
        for target in ["/status/cluster/nodes", "/health?forward=n", "/metrics?forward=n"] {
            #expect(!admits("evil.test", target, configured: false))
        }
    }

    @Test("a node in the list and on its own page has the field names of Piko 0.9, in the same order")
    func nodes() throws {
        var view = ClusterView(localID: "n")
        for change in [
            ClusterChange.added(id: "n"), .proxyAddress(id: "n", "p:1"), .adminAddress(id: "n", "a:1"),
            .endpoint(id: "n", endpoint: "web", listeners: 2), .endpoint(id: "n", endpoint: "db", listeners: 1),
        ] { view.apply(change) }
        let node = view.nodes[0]
        let place = #""id":"n","status":"active","proxy_addr":"p:1","admin_addr":"a:1""#
        #expect(JSONValue(summaryOf: node).text == "{\(place),\"endpoints\":2,\"upstreams\":3}")
        let page = String(decoding: try StatusList([:]).node(node).body, as: UTF8.self)
        #expect(page == "{\(place),\"endpoints\":{\"db\":1,\"web\":2}}\n")
    }

    @Test("gossip: a node's state and keys are listed, and a missing expiry is Go's zero time")
    func gossip() {
        var gossip = Gossip(
            GossipSettings(peer: GossipPeer(id: "n", address: "g:1"), proxyAddress: "p:1", adminAddress: "a:1"),
            random: SeededRandomGenerator(seed: 1), now: 0)
        _ = gossip.handle(.listeners(endpoint: "web", 2), now: 0)
        let clock = ClockReading(loopNow: 0, wallNow: WallTime(unixSeconds: 0))
        let facts =
            #"{"id":"n","addr":"g:1","version":3,"left":false,"unreachable":false,"expiry":"0001-01-01T00:00:00Z""#
        #expect(JSONValue(gossip.nodes[0], clock: clock).text == facts + "}")
        let text = JSONValue(gossip.nodes[0], entries: gossip.entries("n"), clock: clock).text
        #expect(
            text.hasPrefix(
                facts + #","Entries":[{"key":"proxy_addr","value":"p:1","version":1,"internal":false,"deleted":false},"#
            ))
        #expect(text.hasSuffix(#"{"key":"endpoint:web","value":"2","version":3,"internal":false,"deleted":false}]}"#))
    }

    @Test("an expiry is shown as a date")
    func expiry() {
        #expect(
            ClockReading(loopNow: 5_000, wallNow: WallTime(unixSeconds: 1_000_000_000)).text(65_250)
                == "2001-09-09T01:47:40.250Z")
        #expect(
            ClockReading(loopNow: 5_000, wallNow: WallTime(unixSeconds: 1_000_000_000)).text(4_000)
                == "2001-09-09T01:46:39.000Z")
    }

    @Test("JSON: only characters that need it are escaped")
    func json() {
        #expect(
            JSONValue.object([("b\"", .list([.text("\\\n\u{1}é"), .flag(true), .number(.max)])), ("a", .list([]))]).text
                == #"{"b\"":["\\\u000a\u0001é",true,18446744073709551615],"a":[]}"#)
    }

    @Test("JSON: terminal control characters and characters that YAML does not allow are escaped")
    func controls() {
        #expect(
            JSONValue.text(
                "\u{7E}\u{7F}\u{80}\u{9B}\u{A0}\u{2027}\u{2028}\u{2029}\u{FEFF}\u{FFFD}\u{FFFE}\u{FFFF}\u{10FFFF}"
            ).text
                == "\"~\\u007f\\u0080\\u009b\u{A0}\u{2027}\\u2028\\u2029\\ufeff\u{FFFD}\\ufffe\\uffff\u{10FFFF}\"")
    }

    @Test("metrics: nodes by status, keys by node")
    func metrics() {
        var gossip = Gossip(
            GossipSettings(
                peer: GossipPeer(id: "n", address: "g:1"), proxyAddress: "p:1", adminAddress: "a:1", versionBase: 7),
            random: SeededRandomGenerator(seed: 1), now: 0)
        for count in [1, 0] { _ = gossip.handle(.listeners(endpoint: "web", count), now: 0) }
        var page = PrometheusText()
        page.add(clusterNodes: [.active, .left, .active])
        page.add(gossip.counters, lostPackets: 4, gossip.nodes)
        for line in [
            #"piko_cluster_nodes{status="active"} 2"#, #"piko_cluster_nodes{status="unreachable"} 0"#,
            #"piko_cluster_nodes{status="left"} 1"#,
            #"piko_gossip_entries{node_id="n",deleted="false",internal="false"} 2"#,
            #"piko_gossip_entries{node_id="n",deleted="false",internal="true"} 1"#,
            #"piko_gossip_entries{node_id="n",deleted="true",internal="false"} 1"#,
            "piko_gossip_connections_inbound_total 0", "piko_gossip_malformed_messages_total 0",
            "piko_gossip_lost_packets_total 4",
        ] { #expect(page.text.contains("\n\(line)\n"), "\(line)") }
    }
}
