// SPDX-License-Identifier: MIT
// Handles an agent's connection to the upstream port until it becomes a tunnel: reads and checks the upgrade request,
// chooses a loop and answers. Starts on the loop that accepted the connection. If the tunnel belongs to another loop,
// the connection moves there and the head is read again.

import PikoCore
import PikoEngine

/// The handshake that turns a connection into a tunnel. Retained by its connection.
final class UpstreamHandshake: ConnectionHandler {
    /// Timeout for the whole handshake, in milliseconds.
    private static let timeout: UInt64 = 10_000
    /// Timeout in milliseconds for the other agents of an endpoint. Enough for news from another node, whose agent does
    /// not answer a ping.
    private static let rivalsTimeout: UInt64 = 6_000
    static let headLimits = HeadLimits(bytes: 64 * 1024, fields: 100)

    private let server: ServerLoop
    /// The connection that carries this one; nil if the agent opened it directly.
    private let shared: SharedConnection?
    /// The registry slot of the tunnel, once a loop was chosen.
    private var tunnelID: TunnelID?
    /// What the agent's token grants; nil if no token is required or it is not verified yet.
    private var grant: TokenGrant?
    private var verdict: TokenGate.Verdict?
    private var cancelQuestion: (() -> Void)?
    private var reader = RequestReader(limits: UpstreamHandshake.headLimits)
    private var head: RequestHead { reader.head }
    private var timer: Timer?
    /// When the other agents of the endpoint were asked whether they are still there, and the time to look again.
    private var rivalsAskedAt: UInt64?
    private var rivalsTimer: Timer?
    /// Another machine has the name of this device, and both keep it.
    private var sharesName = false
    /// Identifies this handshake among the loop's unfinished ones.
    private var dial: UInt64?
    /// nil once the handshake has ended.
    private var connection: Connection?
    private var isOver = false
    private var isAccepted = false
    /// Where the agent is. Within a shared connection, no load balancer has seen the head, so the agent could forge it.
    private lazy var client =
        shared?.agent.client ?? ClientAddress(peer: peer, head.fields, server.proxy.settings.trustedProxies)

    private init(server: ServerLoop, tunnelID: TunnelID?, grant: TokenGrant?, within shared: SharedConnection? = nil) {
        self.server = server
        self.shared = shared
        self.tunnelID = tunnelID
        self.grant = grant
    }

    /// Starts the handshake on a connection that this loop accepted.
    /// - Parameter shared: the connection that carries this one; nil if the agent opened it directly.
    static func begin(_ connection: Connection, within shared: SharedConnection? = nil, on server: ServerLoop) {
        start(connection, UpstreamHandshake(server: server, tunnelID: nil, grant: nil, within: shared))
    }

    private static func start(_ connection: Connection, _ handshake: UpstreamHandshake) {
        connection.handler = handshake
        handshake.connection = connection
        connection.setKeptLimit(headLimits.bytes)
        handshake.dial = handshake.server.dials.enter(at: connection.loop.now) { connection.abort() }
        handshake.timer = Timer(on: connection.loop) { [unowned handshake] in handshake.giveUp(connection) }
        handshake.timer?.arm(timeout)
        connection.startReading()
    }

    private func giveUp(_ connection: Connection) {
        if !isOver { server.node.refusals.upstreams.add("408") }
        connection.abort()
    }

    func connection(_ connection: Connection, didRead bytes: UnsafeRawBufferPointer) -> Int {
        guard !isOver else { return bytes.count }
        switch reader.read(bytes) {
        case .incomplete: return 0
        case .refused(let status, let text): return refuse(connection, status, text, bytes.count)
        case .complete(let count): return didReadHead(connection, bytes, count)
        }
    }

    private func didReadHead(_ connection: Connection, _ bytes: UnsafeRawBufferPointer, _ count: Int) -> Int {
        if ReservedPath.service(head.pathAndQuery) != nil {
            return refuse(connection, 404, "this port is for agents, not for clients", bytes.count)
        }
        let asksForToken = head.pathAndQuery.elementsEqual(DeviceTokens.path.utf8)
        if server.upstreamGate.tokens.areAsked, grant == nil, let login = try? head.presentedToken(),
            LoginToken.isLogin(login.token)
        {
            guard let identity = server.node.hooks.authenticator?.identity(ofProgram: login.token) else {
                return refuse(connection, 401, "login required", bytes.count)
            }
            grant = TokenGrant(identity)
        }
        switch enter() {
        case nil: return 0
        case .failure(let fault)? where asksForToken:
            let former = fault == .expired ? server.upstreamGate.formerGrant(head) : nil
            switch naming.admission(of: .init(head, agent), fault: fault, former: former) {
            case .granted(let admitted): grant = admitted
            case .refused: return refuse(connection, fault, bytes.count)
            case .undecided: return refuse(connection, 503, DeviceNaming.undecided, bytes.count)
            }
        case .failure(let fault)?: return refuse(connection, fault, bytes.count)
        case .success?: break
        }
        if asksForToken {
            let objection = objection(to: .serve(nil, tenant: tenantID))
            // It has an expired token only because it cannot write a newer one.
            if let objection, objection != .expired { return refuse(connection, fault(for: objection), bytes.count) }
            return giveToken(connection, bytes.count)
        }
        switch checked() {
        case .failure(let refusal):
            if let rivals = refusal.rivals {
                if awaits(rivals) { return 0 }
                naming.report(rivals, client)
                if rivals.sharesName {
                    sharesName = true
                    return didReadHead(connection, bytes, count)
                }
            }
            return refuse(connection, refusal.status, refusal.text, bytes.count, reason: refusal.reason)
        case .success(let endpoint):
            if let lane = head.fields.value(named: "x-piko-lane") {
                guard let endpoint else { return addLane(connection, LaneSecret(fieldValue: lane), bytes.count) }
                return addLane(connection, to: endpoint, UInt32(String(decoding: lane, as: UTF8.self)), bytes.count)
            }
            return isConnectedHere(endpoint)
                ? sendElsewhere(connection, bytes.count) : settle(connection, endpoint, bytes, count)
        }
    }

    /// Another agent stands in the way. It may have lost its power, so it is asked first, as before a request. The head
    /// stays unread and is checked again. Returns false if the other agent is still there.
    private func awaits(_ rivals: DeviceNaming.Rivals) -> Bool {
        guard let loop = connection?.loop else { return false }
        let (node, endpoint) = (server.node, rivals.endpoint)
        if let rivalsAskedAt {
            guard loop.now &- rivalsAskedAt < Self.rivalsTimeout,
                node.agents.mayBeAlone(rivals.agent, endpoint, on: node)
            else { return false }
        } else {
            rivalsAskedAt = loop.now
            node.agents.ask(about: endpoint, now: loop.now)
        }
        node.loops.post { $0.askAgents(of: endpoint) }
        rivalsTimer = rivalsTimer ?? Timer(on: loop) { [unowned self] in connection?.resume() }
        rivalsTimer?.arm(100)
        return true
    }

    private func refuse(_ connection: Connection, _ fault: TokenFault, _ count: Int) -> Int {
        server.upstreamGate.tokens.count(fault)
        return refuse(connection, fault.status, fault.text, count)
    }

    /// Checks the agent's token. Returns nil while it is being verified; the head stays unread until then.
    private func enter() -> Result<Void, TokenFault>? {
        let gate = server.upstreamGate
        guard gate.tokens.areAsked, grant == nil else { return .success(()) }
        if let verdict { return verdict.map { grant = $0.grant } }
        guard cancelQuestion == nil else { return nil }
        switch gate.admit(head) {
        case .granted(let checked):
            grant = checked.grant
            return .success(())
        case .refused(let fault): return .failure(fault)
        case .unverified(let token):
            wait(for: gate.question(token))
            return nil
        }
    }

    private func wait(for question: PolicyQuestion) {
        timer?.arm(PolicyQuestion.timeout)
        cancelQuestion = question.ask { [weak self] in
            guard let self else { return }
            verdict = $0 as? TokenGate.Verdict
            timer?.arm(Self.timeout)
            connection?.resume()
        }
    }

    /// Whether the agent already has a tunnel to this node and wants one to another node. A tunnel that is no longer
    /// selected and only finishes its streams does not count.
    private func isConnectedHere(_ endpoint: String?) -> Bool {
        guard AgentRequest.isConnected(head, to: server.node.id) else { return false }
        guard let listener = listener(endpoint) else { return true }
        guard let tunnel = server.node.agents.tunnel(of: listener) else { return false }
        return endpoint == nil || server.node.registry.isListed(tunnel)
    }

    /// The name of the agent's listener, or of its shared connections if `endpoint` is nil.
    private func listener(_ endpoint: String?) -> ListenerName? {
        ListenerName.named(head.fields.value(named: "x-piko-listener"), endpoint: endpoint ?? "")
    }

    private var activeNodes: Int { max(1, server.node.cluster.nodes.count { $0.status == .active }) }

    private struct Refusal: Error {
        let status: UInt16
        let text: StaticString
        /// What the agent reads instead of the text.
        var reason: String?
        /// Those who stand in the way, if they are still there.
        var rivals: DeviceNaming.Rivals?
    }

    /// Maximum number of names in a refusal, which has room for 200 characters.
    private static let mostNames = 3

    /// Returns the endpoint if the request is a valid upgrade that the agent may make; nil for a shared connection.
    private func checked() -> Result<String?, Refusal> {
        let origins = server.node.configuration.upstream.allowedOrigins
        let endpoint: String?
        switch AgentRequest(head, isWithinAnother: shared != nil, origins: origins) {
        case .endpoint(let name): endpoint = name
        case .connection: endpoint = nil
        case .refused(let status, let text): return .failure(Refusal(status: status, text: text))
        }
        if let objection = objection(to: .serve(endpoint, tenant: tenantID)) {
            return .failure(refusal(objection, endpoint))
        }
        if endpoint != nil, announced != nil, speaks == nil {
            return .failure(Refusal(status: 400, text: "unknown protocol: this server is older than the agent"))
        }
        // Nobody would log in there, so the agent's list would let nobody in.
        if allowed != nil, let endpoint, server.access.permissions.access.rule(for: endpoint)?.admitsEveryone ?? true {
            return .failure(Refusal(status: 403, text: "no access rule asks who opens this endpoint"))
        }
        if speaks == .network, let endpoint,
            server.access.permissions.access.rule(for: endpoint)?.admitsEveryone ?? true
        {
            return .failure(Refusal(status: 403, text: ProxyError.anonymous.text))
        }
        var agent = agent
        agent.device = nil  // all others of the endpoint stand in the way, not only copies of the device
        if let endpoint, let taken = server.node.conflict(of: agent, at: endpoint) {
            let rivals = DeviceNaming.Rivals(agent: agent, endpoint: taken)
            return .failure(Refusal(status: 423, text: "another agent serves this endpoint", rivals: rivals))
        }
        guard server.isDraining else {
            return endpoint.flatMap(objectionToName(at:)).map { .failure($0) } ?? .success(endpoint)
        }
        if let listener = listener(endpoint) { server.node.agents.refused(listener) }
        return .failure(Refusal(status: 503, text: "node is shutting down"))
    }

    private var agent: AgentIdentity { AgentIdentity(head.fields, grant, from: peer, client: client) }

    private var peer: SocketAddress? { shared?.agent.address ?? connection?.peerAddress }

    private var naming: DeviceNaming { DeviceNaming(node: server.node, tenant: tenant) }

    /// Why the device cannot have the name in its token; nil if it has it from now on.
    private func objectionToName(at endpoint: String) -> Refusal? {
        let (naming, agent) = (naming, agent)
        guard let bearer = agent.bearer, agent.device != nil else { return nil }
        guard naming.isCurrent(bearer, endpoint, at: nil) else {
            return Refusal(status: 410, text: "this device has a new name")
        }
        if agent.place != nil, !sharesName, let rivals = naming.rivals(of: agent, at: endpoint) {
            return Refusal(status: 410, text: "another machine has the name of this device", rivals: rivals)
        }
        naming.note(agent, at: endpoint)
        // Agents that send a place ask for a new token after a 410. Older ones renew theirs monthly.
        let renews = agent.saysPlace && head.fields.value(named: "x-piko-lane") == nil
        guard renews, server.node.demandsRenewal(of: bearer, tenant: agent.tenant) else { return nil }
        return Refusal(status: 410, text: "the token key was rotated: renew the token")
    }

    private func objection(to purpose: Purpose) -> Objection? {
        var asker = Asker(grant, from: client.verified)
        asker.names = grant.map { naming.present($0.bearer).names }
        return server.access.objection(to: asker, purpose)
    }

    /// Unlike a revoked device, that of a removed tenant may enrol again with a new key.
    private func fault(for objection: Objection) -> TokenFault {
        guard objection == .lockedOut, let bearer = grant?.bearer, bearer.tenant != nil,
            !server.node.revocations.isLockedOut(naming.present(bearer).names)
        else { return TokenFault(objection) }
        return .removedTenant
    }

    private func refusal(_ objection: Objection, _ endpoint: String?) -> Refusal {
        guard let identity = grant?.identity, objection != .lockedOut else {
            let fault = fault(for: objection)
            server.upstreamGate.tokens.count(fault)
            return Refusal(status: fault.status, text: fault.text)
        }
        if objection == .loggedOut || objection == .expired { return Refusal(status: 401, text: "login required") }
        let host = server.node.configuration.proxy.publicURL?.host ?? "this server"
        let names = server.access.permissions.names(for: TokenGrant(identity)).prefix(Self.mostNames)
        let others = names.isEmpty ? "" : ", only \(names.joined(separator: ", "))"
        let reason = "\(identity.account) cannot serve \(endpoint ?? "")\(others): ask the operator of \(host)"
        return Refusal(status: 403, text: "not allowed", reason: reason)
    }

    /// Whom the agent lets in, of those whom this node's rules admit; nil: all of them.
    private var allowed: AllowedClients? {
        head.fields.value(named: "x-piko-allow").map { AllowedClients(fieldValue: $0) }
    }

    /// The tenant that the agent or its token names; empty for none. A device may come with a token that only its
    /// tenant's records can vouch for, so the token need not be verified.
    private var tenant: String {
        let claimed =
            grant.map(\.bearer.tenant)
            ?? (try? head.presentedToken()).flatMap { JOSEText.claimedTenant(of: Array($0.token)) }
        let named = head.fields.value(of: .xPikoTenantID).map { String(decoding: $0, as: UTF8.self) } ?? ""
        return named.isEmpty ? claimed ?? "" : named
    }

    /// The tenant that the token names, or whose keys have verified it; nil if there is none, or for a login.
    private var tenantID: String? {
        if let claimed = grant?.bearer.tenant { return claimed }
        guard !server.node.configuration.upstream.tenants.isEmpty, grant?.identity == nil else { return nil }
        return tenant
    }

    /// What the agent's service speaks; nil for Piko 0.9, which does not say it.
    private var announced: String? {
        head.fields.value(named: "x-piko-protocol").map { String(decoding: $0.prefix(16), as: UTF8.self) }
    }

    private var speaks: ServiceProtocol? { announced.flatMap(ServiceProtocol.init) }
    private var wantsChannel: Bool { speaks == .udp && head.fields.value(named: "x-piko-channel") != nil }
    private var wantsCallers: Bool {
        (speaks != .udp || wantsChannel) && head.fields.value(named: "x-piko-callers") != nil
    }
    private var sessionLines: String {
        wantsCallers ? "x-piko-callers: 1\r\n" + (speaks == .network ? "x-piko-protocol: network\r\n" : "") : ""
    }
    private static let channelLine = "x-piko-channel: 1\r\n"

    /// Gives the connection to the channel of the listener's tunnel, if that is on this node.
    private func addLane(_ connection: Connection, to endpoint: String?, _ number: UInt32?, _ count: Int) -> Int {
        guard let number, let id = listener(endpoint).flatMap(server.node.agents.tunnel(of:)),
            let moving = try? connection.detach(extra: UnsafeRawBufferPointer(start: nil, count: 0))
        else { return sendElsewhere(connection, count) }
        let answer = WebSocketUpgrade.answer(
            to: WebSocketUpgrade.key(of: head), halfClose: false, node: server.node.id, notes: Self.channelLine)
        finish()
        tell(id) { $0.channel?.add(lane: moving, ofChannel: number, answer: answer) }
        return count
    }

    /// Gives the connection to the tunnel that the secret names, if that is on this node.
    private func addLane(_ connection: Connection, _ secret: LaneSecret?, _ count: Int) -> Int {
        let (loops, agent) = (server.node.loops.members, agent)
        guard let secret, loops.indices.contains(secret.tunnel.loop),
            let moving = try? connection.detach(extra: UnsafeRawBufferPointer(start: nil, count: 0))
        else { return sendElsewhere(connection, count) }
        let request = LaneRequest(secret: secret, agent: agent, key: WebSocketUpgrade.key(of: head), nodes: activeNodes)
        finish()
        loops[secret.tunnel.loop].post { (server: ServerLoop) in server.admit(lane: moving, request) }
        return count
    }

    private func settle(_ connection: Connection, _ endpoint: String?, _ bytes: UnsafeRawBufferPointer, _ count: Int)
        -> Int
    {
        // The streams of a shared connection cannot leave its loop.
        var loop = shared == nil ? nil : server.index
        // Public UDP ports are on the first loop. Their packets need no copy to reach a tunnel there.
        let ports = wantsChannel ? server.node.configuration.ports : []
        if loop == nil, ports.contains(where: { $0.protocol == .udp && $0.endpointID == endpoint }) { loop = 0 }
        if tunnelID == nil {
            let isReplacing = listener(endpoint).flatMap(server.node.agents.tunnel(of:)) != nil
            switch server.node.reserveTunnel(
                on: loop, isShared: endpoint == nil, hasSocket: shared == nil, tenant: tenantID ?? "",
                bearer: grant?.bearer, isReplacing: isReplacing)
            {
            case .reserved(let id, _): tunnelID = id
            case .nodeIsFull: return refuse(connection, 503, "too many upstreams", bytes.count)
            case .ownerIsFull: return refuse(connection, 503, "too many upstreams of this tenant", bytes.count)
            }
        }
        guard let tunnelID, server.node.registry.isReserved(tunnelID) else {
            return refuse(connection, 503, "too many upstreams", bytes.count)
        }
        guard tunnelID.loop == server.index else {
            move(connection, to: tunnelID, bytes)
            return bytes.count
        }
        if let endpoint { accept(connection, endpoint, tunnelID) } else { acceptShared(connection, tunnelID) }
        return count
    }

    private func move(_ connection: Connection, to tunnelID: TunnelID, _ bytes: UnsafeRawBufferPointer) {
        self.tunnelID = nil
        let (grant, sharesName) = (grant, sharesName)
        finish()
        let node = server.node
        do throws(EngineError) {
            let moving = try connection.detach(extra: bytes)
            let sent = node.loops.members[tunnelID.loop].post { (server: ServerLoop) in
                let handshake = UpstreamHandshake(server: server, tunnelID: tunnelID, grant: grant)
                handshake.sharesName = sharesName
                UpstreamHandshake.land(moving, handshake, tunnelID)
            }
            if !sent { node.registry.leave(tunnelID) }
        } catch {
            node.registry.leave(tunnelID)
            connection.abort()
        }
    }

    private static func land(_ moving: MovingConnection, _ handshake: UpstreamHandshake, _ tunnelID: TunnelID) {
        let server = handshake.server
        do throws(EngineError) {
            start(try moving.land(on: server.loop, handler: handshake), handshake)
        } catch {
            server.node.registry.leave(tunnelID)
        }
    }

    /// Answers 101 and starts a session in which the agent opens tunnels.
    private func acceptShared(_ connection: Connection, _ tunnelID: TunnelID) {
        self.tunnelID = nil
        let shared = SharedConnection(id: tunnelID, name: listener(nil), agent, tenant: tenantID, server: server)
        connection.write(
            WebSocketUpgrade.answer(
                to: WebSocketUpgrade.key(of: head), halfClose: false, node: server.node.id, nodes: activeNodes),
            more: true)
        var settings = server.node.tunnelSettings
        settings.maxStreams = 0  // the limit is for the requests of a tunnel; the registry limits tunnels
        settings.wait(for: head.fields.value(named: "x-piko-lost-timeout"), log: server.upstreamLog)
        var carrier = connection
        do throws(EngineError) {
            carrier = try connection.upgradeToWebSocket(client: false, halfClose: false)
            try shared.start(on: carrier, settings: settings)
        } catch {
            carrier.abort()
            server.node.registry.leave(tunnelID)
        }
        finish()
    }

    /// Answers 101 and starts the tunnel on the connection.
    private func accept(_ connection: Connection, _ endpoint: String, _ tunnelID: TunnelID) {
        self.tunnelID = nil
        let isOurs = head.fields.value(named: "user-agent").map { $0.starts(with: "piko".utf8) } ?? false
        let (agent, listener, lanes) = (agent, listener(endpoint), LanePermit(head, tunnelID, server.node.lanes))
        let resumes = isOurs && head.fields.value(named: "x-piko-resume") != nil ? listener?.publicName : nil
        let answer = WebSocketUpgrade.answer(
            to: WebSocketUpgrade.key(of: head), halfClose: false, node: server.node.id, nodes: activeNodes,
            notes: server.node.notes(for: agent, endpoint) + (resumes == nil ? "" : "x-piko-resume: 1\r\n")
                + (isOurs && wantsChannel ? Self.channelLine : "") + (isOurs ? sessionLines : "")
                + (allowed.map { "x-piko-allow: \($0.answer(by: server.access.permissions.access))\r\n" } ?? "")
                + LanePermit.line(lanes))
        // Sent at the end of this event loop iteration, when the tunnel is already registered. So once the agent has
        // the answer, its endpoint can be requested.
        guard connection.write(answer, more: true) else {
            server.node.registry.leave(tunnelID)
            connection.abort()
            return finish()
        }
        // A Piko 0.9 agent exits after a graceful close and reconnects after a reset.
        if !isOurs { connection.resetWhenClosed() }
        let tunnel = ServerTunnel(
            id: tunnelID, endpoint: endpoint, registry: server.node.registry, log: server.upstreamLog,
            faults: server.node.refusals.agentFaults, speaksGoAway: isOurs, expiry: grant?.disconnect ?? .infinity
        ) { [server] in
            server.node.agents.leave(tunnelID, of: ListenerName(endpoint: endpoint))
            server.didClose($0, $1)
        }
        (tunnel.resumes, tunnel.agent, tunnel.lanes) = (resumes, agent, lanes)
        tunnel.sharedConnection = shared
        readRules(of: tunnel)
        if isOurs { readService(of: tunnel) }
        var settings = server.node.tunnelSettings
        (settings.maxLanes, settings.peerServesLate) = (lanes?.maxLanes ?? 0, isOurs)
        if isOurs { settings.wait(for: head.fields.value(named: "x-piko-lost-timeout"), log: server.upstreamLog) }
        if !isOurs { settings.lostTimeout = TunnelSettings.originalLostTimeout }
        var carrier = connection
        do throws(EngineError) {
            if shared == nil { carrier = try connection.upgradeToWebSocket(client: false, halfClose: false) }
            // Before the tunnel can be selected, so that the next agent always learns of this one.
            let entry = AgentMemory.Tunnel(
                id: tunnelID, agent: agent, listener: listener, resumes: resumes, connection: shared?.name)
            let others = server.node.agents.enter(entry, endpoint)
            if let alone = others.alone { tell(alone) { $0.noteSharing() } }
            try tunnel.start(on: carrier, settings: settings)
            isAccepted = true
            server.didOpen(tunnel)
            if let former = others.former { replace(former) }
        } catch {
            carrier.handler = nil
            carrier.abort()
            server.node.agents.leave(tunnelID, of: ListenerName(endpoint: endpoint))
            server.node.registry.leave(tunnelID)
            server.upstreamLog.warn("upstream not accepted") {
                $0.add("endpoint_id", endpoint)
                $0.add("peer", agent.client.textWithPort)
                $0.add("error", error.description)
            }
        }
        finish()
    }

    private func tell(_ id: TunnelID, _ news: @escaping @Sendable (ServerTunnel) -> Void) {
        server.node.loops.members[id.loop].post { (server: ServerLoop) in server.tunnels[id.session].map(news) }
    }

    private func readRules(of tunnel: ServerTunnel) {
        tunnel.permit = TunnelPermit(tenant: tenantID, allowed: allowed)
    }

    private func readService(of tunnel: ServerTunnel) {
        tunnel.service.returnsSoon = head.fields.value(named: "x-piko-resume")?.elementsEqual("2".utf8) ?? false
        tunnel.service.isBehindProxy = head.fields.value(of: .xForwardedFor) != nil
        tunnel.service.speaks = speaks
        tunnel.service.wantsCallers = wantsCallers
        if wantsChannel { tunnel.service.channel = ServerChannel(of: tunnel, on: server) }
        if let service = head.fields.value(named: "x-piko-sticky") {
            tunnel.service.mark = listener(tunnel.endpoint)?.mark(service: service)
        }
        if head.fields.value(named: "x-piko-unchecked") != nil { tunnel.condition.take(.unchecked) }
        if let version = head.fields.value(named: "x-piko-proxy-protocol") {
            tunnel.service.proxyProtocol = ProxyProtocol(rawValue: String(decoding: version.prefix(8), as: UTF8.self))
        }
    }

    /// Replaces the listener's previous tunnel. That one is dead, and only this node has not noticed: otherwise the
    /// agent would not have connected again. If it was already removed from selection, its open streams continue.
    private func replace(_ former: TunnelID) {
        guard server.node.registry.isListed(former) else { return }
        server.node.registry.retire(former)
        tell(former) { $0.wasReplaced() }
    }

    /// A device asks for a token of its own, or for a newer one.
    private func giveToken(_ connection: Connection, _ count: Int) -> Int {
        guard head.traits.method == .post else { return refuse(connection, 405, "method not allowed", count) }
        switch naming.answer(DeviceNaming.TokenRequest(head, agent), awaits: awaits) {
        case .wait: return 0
        case .refused(let refusal): return refuse(connection, refusal.status, refusal.text, count)
        case .lockedOut: return refuse(connection, .revoked, count)
        case .token(let name, let token):
            noteKey()
            var response = ErrorResponse(200, "token")
            response.json = JSONValue.object([("name", .text(name)), ("token", .text(token))]).text
            response.lines = "cache-control: no-store\r\n"
            connection.write(response)
            return end(connection, count)
        }
    }

    /// Puts a device key that ends soon on the list of what is wrong: new devices need it.
    private func noteKey() {
        guard let grant, !grant.bearer.isDevice, grant.end - WallTime.now.unixSeconds < 7 * 86_400 else { return }
        server.node.problems.reports.add(.deviceKeyExpires, grant.bearer.name, String(grant.end), for: 86_400)
    }

    private func sendElsewhere(_ connection: Connection, _ count: Int) -> Int {
        server.node.refusals.upstreams.add("409")
        wasHeard()
        var response = ErrorResponse(409, "already connected")
        response.lines = "x-piko-node: \(server.node.id)\r\nx-piko-nodes: \(activeNodes)\r\n"
        connection.write(response)
        return end(connection, count)
    }

    /// - Parameter reason: what the agent reads instead of the text.
    private func refuse(
        _ connection: Connection, _ status: UInt16, _ text: StaticString, _ count: Int, reason: String? = nil
    ) -> Int {
        server.node.refusals.upstreams.add(String(status))
        wasHeard()
        let agent = agent
        let isAudited = status == 401 || status == 403
        server.upstreamLog.peer(server.isDraining || isAudited ? server.upstreamLog.detail : .info, .upstreamRefused) {
            agent.add(to: &$0, AgentRequest.endpoint(head.pathAndQuery))
            $0.add("status", status)
            $0.add("error", String(describing: text))
        }
        let error = String(describing: text)
        let owner = isAudited ? server.upstreamGate.owner(of: head, refusedFor: TokenFault(text: error)) : nil
        // The agent of a refused lane still has its tunnel.
        if head.fields.value(named: "x-piko-lane") == nil {
            server.node.problems.recordRefusal(of: agent, head, status: status, reason: error, owner: owner)
        }
        if isAudited {
            server.node.audit.refused(
                AgentRequest.endpoint(head.pathAndQuery) ?? "", error, name: grant?.bearer.name ?? owner,
                from: agent.client.textWithPort)
        }
        var response = ErrorResponse(status, text)
        if let reason { response.json = JSONValue.object([("error", .text(reason))]).text }
        connection.write(response)
        return end(connection, count)
    }

    /// The agent gets no tunnel here, but it is not gone.
    private func wasHeard() {
        let agents = server.node.agents
        let endpoint = AgentRequest.endpoint(head.pathAndQuery)
        guard agents.isSearching, let name = listener(endpoint)?.publicName else { return }
        agents.search { $0.wasHeard(name, now: server.loop.now) }
    }

    private func end(_ connection: Connection, _ count: Int) -> Int {
        isOver = true
        connection.shut()
        timer?.arm(1000)  // time for the agent to read the answer; further data is discarded
        return count
    }

    func connectionDidEnd(_ connection: Connection) { connection.close() }

    func connectionDidClose(_ connection: Connection, error: EngineError?) { finish() }

    private func finish() {
        isOver = true
        timer = nil
        rivalsTimer = nil
        connection = nil
        cancelQuestion?()
        if let tunnelID { server.node.registry.leave(tunnelID) }
        tunnelID = nil
        if let dial { server.dials.leave(dial, completedAt: isAccepted ? server.loop.now : nil) }
    }
}

extension TunnelSettings {
    /// Maximum milliseconds for which an agent can keep a dead tunnel.
    private static let longestLostTimeout = UInt64(FixedLimit.lostTimeout.value) * 1_000
    /// Milliseconds for agents of Piko 0.9. Its own server waits 10 s for the answer to a ping.
    fileprivate static let originalLostTimeout: UInt64 = 15_000

    /// Waits for a silent agent as long as the agent waits for this node. Piko 0.9 agents do not announce that timeout.
    fileprivate mutating func wait(for value: UnsafeRawBufferPointer?, log: Log) {
        guard let value, let timeout = UInt64(String(decoding: value.prefix(16), as: UTF8.self)) else { return }
        if timeout > Self.longestLostTimeout { log.reached(.lostTimeout) }
        lostTimeout = min(timeout, Self.longestLostTimeout)
        // The agent sends the pings of an idle tunnel. This node only pings to detect an agent that has stopped.
        idlePingInterval = max(lostTimeout - min(lostTimeout / 2, 5000), 2400)
    }
}
