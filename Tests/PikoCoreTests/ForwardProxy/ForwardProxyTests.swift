// SPDX-License-Identifier: MIT
// The pure parts of `piko forward proxy`: its SOCKS5 handshake, and which local port a target gets.

import TestSupport
import Testing

@testable import PikoCore

@Suite(.blocking) struct ForwardProxyTests {
    private func request(_ bytes: [UInt8]) -> SOCKSHandshake.ParseResult {
        var handshake = SOCKSHandshake()
        let messages: [[UInt8]] = [[5, 2, 0, 2], [1, 1, 97, 2, 98, 99], bytes]
        let steps = messages.map { message in message.withUnsafeBytes { handshake.parseNextMessage($0) } }
        #expect(steps[0] == .greeted(reply: [5, 2], count: 4))
        #expect(steps[1] == .credentials(user: "a", password: [98, 99], count: 6))
        return steps[2]
    }

    @Test("socks: each kind of address becomes a target, and other commands are refused")
    func socks() {
        let mapped = [UInt8](repeating: 0, count: 10) + [255, 255, 10, 2, 0, 7]
        #expect(request([5, 1, 0, 1, 10, 2, 0, 7, 1, 187, 9]) == .connect(NetworkTarget("10.2.0.7:443"), count: 10))
        #expect(request([5, 1, 0, 4] + mapped + [1, 187]) == .connect(NetworkTarget("10.2.0.7:443"), count: 22))
        #expect(request([5, 1, 0, 3, 2, 68, 66, 0, 1]) == .connect(NetworkTarget("db:1"), count: 9))
        #expect(request([5, 1, 0, 3, 2, 68, 10, 0, 1]) == .connect(nil, count: 9))
        #expect(request([5, 1, 0, 3, 2, 68, 66, 0]) == .needsMore)
        #expect(request([5, 3, 0, 1]) == .refused(reply: SOCKSHandshake.ReplyCode.commandNotSupported.reply))
    }

    @Test("ports: whatever is opened, closed and restarted, a port never gets a second target or owner")
    func ledger() throws {
        var random = SeededRandomGenerator(seed: 1)
        var (text, first, refusals) = (LocalPortAssignments(owner: "").text, [UInt16: String](), 0)
        for _ in 0..<300 {
            let owner = Bool.random(using: &random) ? "https://one" : "https://two"
            let endpoint = "customer-\(Int.random(in: 0..<8, using: &random))"
            let route = try #require(EndpointNetworkTarget(portsPath: Array("/ports/\(endpoint)/db.corp%3A5432".utf8)))
            var ledger = try #require(LocalPortAssignments(text: text, owner: owner))
            if Bool.random(using: &random) {
                ledger.markPortsClosed(route)
                #expect(!ledger.openPorts.values.contains(route))
            } else if let port = ledger.candidatePorts(for: route, in: 65_526...65_535).first {
                ledger.recordOpenPort(port, for: route)
                let earlier = first.updateValue(owner + endpoint, forKey: port)
                #expect(earlier == nil || earlier == owner + endpoint)
                #expect(ledger.openPorts[port] == route)
            } else {
                refusals += 1
            }
            text = ledger.text
        }
        #expect(first.count == 10 && refusals > 0)
        #expect(
            LocalPortAssignments(text: "", owner: "") == nil
                && LocalPortAssignments(text: text + "1 open a\n", owner: "") == nil)
    }
}
