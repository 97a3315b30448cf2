// SPDX-License-Identifier: MIT
// The fields of the handshake on the wire. Peers of every version read them, so the literals here must not change.

import Testing

@testable import PikoCore
@testable import TestSupport

@Suite struct HandshakeMessageTests {
    private func request(_ lines: String) -> HandshakeRequest {
        let (head, fault) = parseRequest("GET / HTTP/1.1\r\nHost: a\r\n\(lines)\r\n")
        #expect(fault == nil)
        return withExtendedLifetime(head) { HandshakeRequest(head.fields) }
    }

    private func response(_ lines: String) -> HandshakeResponse {
        let (head, fault) = parseResponse("HTTP/1.1 409 Conflict\r\nContent-Length: 0\r\n\(lines)\r\n")
        #expect(fault == nil)
        return withExtendedLifetime(head) { HandshakeResponse(head.fields) }
    }

    private func lines(_ fields: String...) -> String { fields.map { "x-piko-\($0)\r\n" }.joined() }

    @Test("handshake: the messages of Piko 0.9 have none of the fields")
    func original() {
        #expect(request("") == HandshakeRequest() && HandshakeRequest().lines.isEmpty)
        #expect(response("") == HandshakeResponse() && HandshakeResponse().lines.isEmpty)
    }

    @Test("handshake: every field of a request is written and read under its name")
    func fullRequest() {
        var sent = HandshakeRequest()
        (sent.tenant, sent.listener, sent.process, sent.machineID) = ("acme", "1f", "2e", "m1")
        (sent.supports, sent.isExclusive, sent.isUnchecked) = ([.sharingNotices, .certificateNotices], true, true)
        (sent.stickyService, sent.allow, sent.visited, sent.connected) = ("s1", "a%40b", ["n1", "n2"], ["n3"])
        (sent.serviceName, sent.lostTimeout, sent.offersResumption, sent.proxyProtocol) = (
            "udp", .minutes(1), true, .v2
        )
        (sent.wantsCallers, sent.offersChannel, sent.offersDatagrams, sent.offersHalfClose) = (true, true, true, true)
        (sent.lane, sent.lanes) = ("7", 3)
        let wire = lines(
            "tenant-id: acme", "datagrams: 1", "listener: 1f", "agent: 2e", "notes: 1", "certificate-notes: 1",
            "place: m1", "exclusive: 1", "sticky: s1", "allow: a%40b", "visited: n1,n2", "protocol: udp",
            "lost-timeout: 60000", "resume: 1", "callers: 1", "channel: 1", "proxy-protocol: v2", "connected: n3",
            "unchecked: 1", "lane: 7", "lanes: 3", "half-close: 1")
        #expect(sent.lines.text == wire)
        #expect(request(wire) == sent)
    }

    @Test("handshake: every field of a response is written and read under its name")
    func fullResponse() {
        var sent = HandshakeResponse(nodeID: "n1", nodeCount: 3)
        (sent.acceptsHalfClose, sent.healthVersion, sent.hosts) = (true, 4, ["a.test", "b.test"])
        (sent.publicURL, sent.seenAs) = (PublicURL("https://*.piko.test"), "127.0.0.1:5")
        sent.ports = [HostPort(host: "", port: 22), HostPort(host: "a.test", port: 23)]
        (sent.missingCertificate, sent.otherAgent, sent.allow, sent.laneSecret) = (.randomName, "?", "1,ops", "0.1.2.3")
        (sent.sendsPreambles, sent.hasChannels, sent.namesCallers, sent.confirmsNetwork) = (true, true, true, true)
        (sent.confirmsLane, sent.listener, sent.mark) = (true, "l1", StickyAgentID("abcdefghijklmnop"))
        let wire = lines(
            "node: n1", "nodes: 3", "half-close: 1", "health: 4", "hosts: a.test,b.test",
            "public-url: https://*.piko.test", "seen-as: 127.0.0.1:5", "ports: :22,a.test:23",
            "no-certificate: random-name", "shared: ?", "resume: 1", "channel: 1", "callers: 1", "protocol: network",
            "allow: 1,ops", "lanes: 0.1.2.3", "lane: 1", "listener: l1", "mark: abcdefghijklmnop")
        #expect(sent.lines.text == wire)
        #expect(response(wire) == sent)
    }

    @Test("handshake: values of other versions, and lists that a proxy has rewritten")
    func otherVersions() {
        #expect(request("X-Piko-Connected: one, two,three\r\n").connected == ["one", "two", "three"])
        #expect(request(lines("resume: 1")).offersResumption)
        #expect(request(lines("resume: 2")).offersResumption)
        #expect(request(lines("lanes: -1", "lost-timeout: soon", "proxy-protocol: v9")) == HandshakeRequest())
        #expect(!response(lines("protocol: network")).confirmsNetwork)
        #expect([3, 4, 5].map { response(lines("health: \($0)")).supports } == [[], .reports, .reports])
        #expect(response(lines("shared: a b")).otherAgent == nil)
    }

    @Test("handshake: only our own agents get options that change the bytes of a stream")
    func confirmation() {
        func confirmed(_ wire: String, isOurs: Bool = true) -> String {
            var response = HandshakeResponse()
            response.confirmTunnelOptions(of: request(wire), isOurAgent: isOurs, rules: AccessRules([]))
            return response.lines.text
        }
        let channel = lines("protocol: udp", "channel: 1", "callers: 1")
        #expect(confirmed(channel) == lines("health: 4", "channel: 1", "callers: 1"))
        #expect(confirmed(channel, isOurs: false) == lines("health: 4"))
        #expect(confirmed(lines("protocol: udp", "callers: 1")) == lines("health: 4"))
        let network = lines("callers: 1", "protocol: network")
        #expect(confirmed(network) == lines("health: 4") + network)
    }
}
