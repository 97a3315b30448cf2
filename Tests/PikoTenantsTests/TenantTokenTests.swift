// SPDX-License-Identifier: MIT
// Which of a tenant's tokens a node accepts through rotations, with the real table, verifier and permissions.

import PikoCore
import TestSupport
import Testing

@testable import PikoCluster
@testable import PikoTenants
@testable import PikoTokens

private let start = WallTime(unixSeconds: 1_800_000_000)

private struct Node: TokenVoucherSource, RevocationLookup {
    var table = SharedTable(run: 1)
    var registry = TenantRegistry()
    var ledger = TenantTokenLedger()
    var secrets = ["a"]
    var now = start
    var isComplete = true

    init() { add() }

    var tenant: Tenant? { registry["acme"] }
    var tokens: [TenantTokenRecord] { ledger.tokens(of: tenant!, in: context) }
    var context: TenantTokenLedger.Context {
        .init(keys: secrets.map(VouchingKey.init), now: now, isRevoked: { isRevoked([PrincipalName($0)]) })
    }

    func hasRecord(ofToken id: String) -> Bool { ledger.hasRecord(ofToken: id) }
    func voucher(for bearer: TokenIdentifiers, secrets: [String]) -> TokenVoucher? {
        ledger.voucher(for: bearer, keys: secrets.map(VouchingKey.init))
    }
    func isRevoked(_ names: [PrincipalName]) -> Bool { names.contains { table["revoked", $0.text] != nil } }
    func hasLoggedOut(_ identity: SSOIdentity) -> Bool { false }
    func status(ofTenant id: String) -> TenantStatus { registry.tenantStatus(of: id) }

    mutating func write(_ kind: String, _ name: String, _ value: String) {
        #expect((try? table.write(kind, named: name, value: value, now: now)) != nil)
        load(kind, name)
    }

    mutating func write(_ record: TenantTokenRecord) { write("tenant-tokens", record.entryName, record.text) }

    mutating func receive(from other: Node) {
        for entry in other.table.delta(after: 0).entries.reversed() where table.merge(entry, now: now) {
            load(entry.kind, entry.name)
        }
    }

    private mutating func load(_ kind: String, _ name: String) {
        let value = table[kind, name]?.value
        if let kind = TenantEntryKind(rawValue: kind) { registry.apply(kind, name: name, value: value) }
        if kind == "tenant-tokens" { ledger.apply(name: name, record: value.flatMap(TenantTokenRecord.init(text:))) }
    }

    mutating func add() {
        let tenant = registry.tenant("acme", applying: TenantChange(), now: now)
        write("tenants", tenant.entryName, tenant.entryValue)
    }

    mutating func remove() { write("tenant-removals", "acme r\(now.wholeUnixSeconds)", "\(now.wholeUnixSeconds)") }

    func sign(with secret: String, _ change: (inout TokenContent) -> Void = { _ in }) -> [UInt8] {
        var content = TokenContent(endpoints: nil, expiry: nil)
        content.tenant = "acme"
        content.port = .upstream
        content.issuedAt = now
        content.generation = tenant?.generation
        change(&content)
        return Array(TokenMaker.token(content, for: AuthConfiguration(), secret: secret).utf8)
    }

    func judge(_ token: [UInt8]) -> Result<TokenGrant, TokenFault> {
        var server = ServerConfiguration()
        server.upstream.auth.hmacSecretKeys = secrets
        var verifier = TokenVerifier(rules: TokenRules(), keys: try? SignatureKeys(server.upstream.auth, name: ""))
        verifier.vouchers = (self, secrets)
        switch verifier.judge(token, now: now) {
        case .refused(let fault): return .failure(fault)
        case .unknownKey: return .failure(.unknownKey)
        case .granted(let grant):
            let denial = Permissions(server).denialReason(
                for: Principal(grant), action: .serve("acme", tenant: "acme"), revocations: self, now: now)
            return denial.map { .failure(TokenFault($0)) } ?? .success(grant)
        }
    }

    @discardableResult
    mutating func connect(_ token: [UInt8]) -> Bool {
        guard case .success(let grant) = judge(token) else { return false }
        let action = ledger.use(grant, of: tenant!, from: "10.0.0.1", isKnownFull: false, in: context)
        if case .write(let record, let displaced) = action {
            if let displaced { write("tenant-tokens", displaced.entryName, "") }
            write(record)
        }
        return true
    }

    mutating func keep() {
        for record in ledger.keep(registry.tenants, firstSeenBefore: .distantFuture, in: context).kept { write(record) }
    }

    mutating func rotate(to secret: String) {
        secrets.insert(secret, at: 0)
        keep()
        secrets = [secret]
    }
}

private func id(of token: [UInt8]) -> String { TokenID.compute(JOSEText(token)!) }

private func record(of token: [UInt8], generation: Int = 0) -> TenantTokenRecord {
    TenantTokenRecord(
        tenant: "acme", generation: generation,
        digest: TokenClaims(token: token, text: JOSEText(token)!)?.bearer.digest ?? "", id: id(of: token),
        firstSeen: start, address: "", lastSeen: start, expiry: .distantFuture, isKept: true)
}

/// Two nodes that exchange their tables now and then, beside a model of what each must accept.
private struct Simulation {
    struct Token {
        let bytes: [UInt8]
        let signer: String
        let generation: Int
        let issued: WallTime
        let expiry: WallTime
    }

    /// A secret knows a token, from its use or from keeping.
    struct Proof: Hashable {
        let token: Int
        let secret: String
        let generation: Int
    }

    static let stages = [["a"], ["a", "b"], ["b", "a"], ["b"], ["b", "c"], ["c", "b"], ["c"]]

    var random: SeededRandomGenerator
    var nodes = [Node(), Node()]
    var stages = [0, 0]
    var proofs: [Set<Proof>] = [[], []]
    var tokens: [Token] = []
    var forged: [[UInt8]] = []
    /// How often a token of the first secret was accepted after both rotations.
    var survivals = 0

    func isLive(_ token: Token, on node: Node) -> Bool {
        node.now < token.expiry && node.table["revoked", id(of: token.bytes)] == nil
    }

    func usableProofs(on side: Int) -> [Proof] {
        proofs[side].filter {
            nodes[side].secrets.contains($0.secret) && $0.generation == nodes[side].tenant?.generation
        }
    }

    mutating func use(_ index: Int, on side: Int) {
        let (token, node) = (tokens[index], nodes[side])
        let isSigned = node.secrets.contains(token.signer)
        let isOfTenant = node.tenant.map { token.generation >= $0.generation && token.issued >= $0.notBefore } ?? false
        let isGenuine = isSigned || usableProofs(on: side).contains { $0.token == index }
        let isAccepted = nodes[side].connect(token.bytes)
        #expect(isAccepted == (isGenuine && isOfTenant && isLive(token, on: node)))

        guard isAccepted, let generation = node.tenant?.generation else { return }
        if isSigned { proofs[side].insert(Proof(token: index, secret: token.signer, generation: generation)) }
        if token.signer == "a", node.secrets == ["c"] { survivals += 1 }
    }

    /// The holder of the first secret gossips a voucher in the name of a later one.
    mutating func forge(on side: Int) {
        let token = nodes[side].sign(with: "a")
        let (own, other) = (VouchingKey(secret: "a"), VouchingKey(secret: Bool.random(using: &random) ? "b" : "c"))
        let text = record(of: token, generation: nodes[side].tenant?.generation ?? 0).vouched(by: own).text
        nodes[side].write(TenantTokenRecord(text: text.replacing(own.id, with: other.id))!)
        forged.append(token)
    }

    mutating func step() {
        for side in 0...1 { nodes[side].now = nodes[side].now + .hours(6) }
        let side = Int.random(in: 0...1, using: &random)
        let node = nodes[side]
        let index = tokens.indices.randomElement(using: &random)

        switch Int.random(in: 0..<100, using: &random) {
        case 0..<12:
            nodes[side].add()
            let signer = node.secrets.randomElement(using: &random)!
            let expiry = Int.random(in: 0..<4, using: &random) == 0 ? node.now + .days(8) : nil
            tokens.append(
                Token(
                    bytes: nodes[side].sign(with: signer) { $0.expiry = expiry }, signer: signer,
                    generation: nodes[side].tenant!.generation, issued: node.now, expiry: expiry ?? .distantFuture))
        case 12..<34:
            nodes[side].keep()
            for proof in usableProofs(on: side) where isLive(tokens[proof.token], on: node) {
                proofs[side].insert(Proof(token: proof.token, secret: node.secrets[0], generation: proof.generation))
            }
        case 34..<50:
            stages[side] = min(stages[side] + 1, Self.stages.count - 1)
            nodes[side].secrets = Self.stages[stages[side]]
        case 50..<58:
            nodes[side].receive(from: nodes[1 - side])
            proofs[side].formUnion(proofs[1 - side])
        case 58..<63:
            let value = Bool.random(using: &random) ? "{}" : ""
            if let index { nodes[side].write("revoked", id(of: tokens[index].bytes), value) }
        case 63..<64: if node.tenant != nil { nodes[side].remove() }
        case 64..<67: forge(on: side)
        default: if let index { use(index, on: side) }
        }
    }
}

@Suite(.blocking) struct TenantTokenTests {
    @Test("in any order and across a partition, a node accepts exactly the signed and the kept tokens that are live")
    func anyOrder() {
        var survivals = 0
        for seed in 1...UInt64(40) {
            var simulation = Simulation(random: SeededRandomGenerator(seed: seed))
            for _ in 0..<90 { simulation.step() }

            simulation.nodes[0].receive(from: simulation.nodes[1])
            simulation.proofs[0].formUnion(simulation.proofs[1])
            simulation.nodes[0].secrets = ["c"]
            for index in simulation.tokens.indices { simulation.use(index, on: 0) }
            for token in simulation.forged {
                #expect(throws: TokenFault.badSignature, "seed \(seed)") { try simulation.nodes[0].judge(token).get() }
            }
            survivals += simulation.survivals
        }
        #expect(survivals > 5)
    }

    @Test("a record that the old secret writes after the step is not kept by the next rotation either")
    func lateRecord() {
        var node = Node()
        let token = node.sign(with: "a")
        node.rotate(to: "b")
        node.write(record(of: token).vouched(by: VouchingKey(secret: "a")))
        node.rotate(to: "c")
        #expect(throws: TokenFault.badSignature) { try node.judge(token).get() }
    }

    @Test("a kept record covers no token of another tenant or id than it shows, and no other signature")
    func disguise() {
        var node = Node()
        let (honest, hidden) = (node.sign(with: "a"), node.sign(with: "a"))
        let foreign = node.sign(with: "a") { $0.tenant = "globex" }
        var disguised = record(of: hidden)
        disguised.id = id(of: honest)
        for record in [disguised, record(of: foreign)] { node.write(record.vouched(by: VouchingKey(secret: "a"))) }
        node.connect(honest)
        node.rotate(to: "b")

        #expect(throws: Never.self) { try node.judge(honest).get() }
        for token in [hidden, foreign, Array(honest.dropLast(43) + hidden.suffix(43))] {
            #expect(throws: TokenFault.badSignature) { try node.judge(token).get() }
        }
    }

    @Test("a removal ends a kept token that claims to be from the future")
    func futureGeneration() {
        var node = Node()
        let token = node.sign(with: "a") { ($0.generation, $0.issuedAt) = (9, start + .days(9)) }
        node.connect(token)
        node.rotate(to: "b")
        node.remove()
        node.add()
        #expect(throws: TokenFault.revoked) { try node.judge(token).get() }
    }

    @Test("a node that has not read the table asks the agent to retry")
    func unread() {
        var node = Node()
        node.isComplete = false
        #expect(throws: TokenFault.tenantsUnavailable) { try node.judge(node.sign(with: "z")).get() }
    }

    @Test("at the limit, only a record that is neither in use nor kept is displaced")
    func limit() {
        var node = Node()
        for _ in 2..<TenantTokenLedger.maxTokens {
            node.write(record(of: node.sign(with: "z")).vouched(by: VouchingKey(secret: "a")))
        }
        let kept = Set(node.tokens.map(\.id))
        let all = (0..<4).map { _ in node.sign(with: "a") }
        for token in all { node.connect(token) }
        #expect(Set(node.tokens.map(\.id)) == kept.union([all[0], all[1]].map(id)))

        node.now = start + .days(8)
        for token in [all[0], all[2], all[3]] { node.connect(token) }
        #expect(Set(node.tokens.map(\.id)) == kept.union([all[0], all[2]].map(id)))

        node.write("revoked", id(of: all[0]), "{}")
        node.connect(all[3])
        #expect(Set(node.tokens.map(\.id)) == kept.union([all[2], all[3]].map(id)))
    }

    @Test("a record in the format of 0.4.0 still counts")
    func storedFormat() {
        let text = """
            {"tenant":"acme","generation":0,"sha256":"00","id":"token-x","first_seen":1,"addr":"::1","last_seen":2,\
            "expires":null,"kept":true,"key":"k2uac3","mac":"Kz-iMnRh-7doZQHsftxDSjpknPaUl2f-A5egvSlUrV0"}
            """
        #expect(TenantTokenRecord(text: text)?.isVouched(by: VouchingKey(secret: "a")) == true)
    }
}
