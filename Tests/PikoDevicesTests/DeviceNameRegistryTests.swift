// SPDX-License-Identifier: MIT
// What a node notices about the names and tokens of devices. No sockets.

import PikoCore
import PikoEngine
import Testing

@testable import PikoCluster
@testable import PikoControl
@testable import PikoDevices
@testable import PikoRuntime
@testable import TestSupport

/// A node without peers or tenants.
private final class FakeHost: AdmissionContext {
    let configuration = ServerConfiguration()
    let table: NodeTable
    let audit: AuditLog
    let reports = ProblemReports()
    let agreement = PeerConsistencyCheck(own: KeyFingerprints(signing: [], all: "", layout: ""), age: 0, peers: [])
    let hasPeers = false
    let expectsPeers = false
    let hasSeveralOwners = false
    let otherMachine: String?
    private let capture = LoggingCapture()

    var lines: [String] { capture.lines }

    init(otherMachine: String? = nil) {
        self.otherMachine = otherMachine
        let log = Log(sink: LogSink(configuration: LogConfiguration()) { [capture] in capture.write($0) })
        (table, audit) = (NodeTable(log: log), AuditLog(log))
    }

    func isRevoked(_ name: String) -> Bool { false }
    func tenantStatus(ofTenant id: String) -> TenantStatus { .unknown }
    func tenant(owning endpoint: String) -> String? { nil }
    func addressOfDuplicateDevice(of agent: AgentHandshake, at endpoint: String) -> String? { otherMachine }
    func isServedByPeer(_ endpoint: String, excluding nodes: [String]) -> Bool { false }
    func recheckTunnels<Value>(whenChanged kind: TableKind<Value>) {}
}

private final class FakeProbe: AgentConflictProbing {
    /// The other agent has not answered yet.
    var isPending = true

    func waitsForConflictProbe(with agent: AgentHandshake, at endpoint: String) -> Bool { isPending }
}

@Suite struct DeviceRegistryTests {
    private static let one = "device-aaaaaaaaaa"
    private static let other = "device-bbbbbbbbbb"
    private static let month = TimeAmount.days(30)

    /// The token of a device that is as many months old as named.
    private func grant(_ name: String, months: UInt64 = 0) throws -> TokenGrant {
        var claims = TokenClaims()
        (claims.bearer.subject, claims.bearer.key) = (name, "token-1")
        claims.bearer.issuedAt = WallTime.now.rounded(.down) - Self.month * months
        claims.bearer.tokenID = "token-\(name)-\(months)"
        return try TokenRules(AuthConfiguration()).grant(claims, now: 0).get()
    }

    private func open(_ grant: TokenGrant, at machineID: String, on node: FakeHost) {
        let head = RequestHead(limits: HeadLimits())
        #expect(withBytes("GET / HTTP/1.1\r\nhost: h\r\nx-piko-place: \(machineID)\r\n\r\n") { head.parse($0) } == nil)
        let agent = AgentHandshake(HandshakeRequest(head.fields), fields: head.fields, grant: grant, from: nil)
        DeviceNameRegistry(node: node).recordNameHolder(of: agent, at: grant.bearer.name)
        DeviceTable(node: node, tenant: "").recordToken(of: agent)
    }

    @Test("an old token on another machine is reported, unless its device cannot write newer ones")
    func oldTokens() throws {
        let node = FakeHost()
        for name in [Self.one, Self.other] {
            try open(grant(name), at: "a", on: node)
            try open(grant(name, months: 2), at: "a", on: node)
        }
        DeviceTable(node: node, tenant: "").markRenewableAfterExpiry(try grant(Self.one, months: 2).bearer)
        #expect(!node.lines.contains { $0.contains("an old token") }, "its renewal has failed")
        for name in [Self.one, Self.other] { try open(grant(name, months: 2), at: "b", on: node) }
        let lines = node.lines.filter { $0.contains("an old token") }
        #expect(lines.count == 1 && lines[0].contains(Self.other))
    }

    @Test("a duplicate waits for the other machine, and is then refused unless its agent sends no machine id")
    func duplicates() throws {
        let head = RequestHead(limits: HeadLimits())
        #expect(withBytes("GET / HTTP/1.1\r\nhost: h\r\n\r\n") { head.parse($0) } == nil)
        for (machineID, expected) in [("b", "410"), (nil, "accept")] as [(String?, String)] {
            let (node, probe) = (FakeHost(otherMachine: "10.0.0.1:1"), FakeProbe())
            var handshake = HandshakeRequest()
            (handshake.machineID, handshake.process) = (machineID, "1f")
            let agent = AgentHandshake(handshake, fields: head.fields, grant: try grant(Self.one), from: nil)
            let request = UpstreamPortRequest(head: head, agent: agent, tenant: "", isLane: false, conflicts: probe)
            func admission() -> String {
                switch DeviceTunnelGuard(node: node).admit(request, to: Self.one) {
                case .accept: "accept"
                case .refuse(let refusal): String(refusal.status)
                case .wait: "wait"
                }
            }
            #expect(admission() == (machineID == nil ? "accept" : "wait") && node.lines.isEmpty)
            probe.isPending = false
            #expect(admission() == expected)
            #expect(node.lines.contains { $0.contains("two machines have the token") } == (machineID != nil))
        }
    }

    @Test("after a swap, the old token of a device stands for its present name")
    func swapped() throws {
        let node = FakeHost()
        let answers = DeviceNameRegistry(node: node)
        let old = try grant(Self.one, months: 2).bearer
        #expect(answers.withCurrentName(old).name == Self.one)
        let time = try answers.writeNameSwap(between: Self.one, and: Self.other)
        #expect(answers.withCurrentName(old).name == Self.other && answers.withCurrentName(old).madeAt == time)
        #expect(!answers.holdsName(old, endpoint: Self.one, machineID: nil))
    }
}
