// SPDX-License-Identifier: MIT
// One client connection of an admin port: reads a request, answers it and reads the next one. Control loop only. Bodies
// are read only where the port allows them.

import PikoCore
import PikoEngine

/// A connection on the admin port. The underlying connection keeps it alive.
final class AdminConnection: ConnectionHandler {
    private static let limits = HeadLimits(bytes: 16 * 1024, fields: 100)
    /// Timeout for the first head in milliseconds, including a TLS handshake.
    private static let headTimeout: UInt64 = 10_000
    /// Timeout in milliseconds without progress in sending an answer, and from there to the end of the next head.
    private static let timeout: UInt64 = 60_000
    /// Milliseconds that a client has to close the connection after its last answer was sent.
    private static let closeTimeout: UInt64 = 1_000
    /// Maximum size of the body of a PUT request. It is read before the token is checked.
    private static let maxPutBody = 4_096

    private let connection: Connection
    private let port: AdminPort
    /// Whether the port has no place for the connection. It then gets one answer and is closed. Only the pages for
    /// monitoring systems are answered; all others get a 503.
    private let isExtra: Bool
    private var reader = RequestReader(limits: AdminConnection.limits)
    private var head: RequestHead { reader.head }
    private var timer: Timer?
    /// When the connection began to wait for a head, on the loop's clock; nil while a request is being answered.
    private(set) var idleSince: UInt64?
    private var hasAnswered = false
    /// Whether the last answer is written, and whether the client has half-closed the connection.
    private var isClosing = false
    private var hasClientEnded = false
    /// The request whose body is being read.
    private var posting: (request: AdminRequest, missing: Int, closes: Bool)?
    /// The pending token verification, if any.
    private var ticket: UInt64?
    /// The memory reservation of an answer that has not been sent completely.
    private var lease: ByteBudget.Lease?
    /// The route of the current request, if a feature has it.
    private var route: FeatureRoute?
    /// The last response, if it is a stream.
    private var stream: EventStream?

    init(_ connection: Connection, at port: AdminPort, isExtra: Bool) {
        self.connection = connection
        self.port = port
        self.isExtra = isExtra
        idleSince = connection.loop.now
    }

    func start() {
        connection.handler = self
        connection.setKeptLimit(Self.limits.bytes)
        timer = Timer(on: connection.loop) { [unowned self] in giveUp() }
        timer?.arm(Self.headTimeout)
        connection.startReading()
    }

    func abort() { connection.abort() }

    /// The peer's IP address, without the port.
    var address: String { connection.peerAddress?.host ?? "" }

    /// The client of the current request, also behind a trusted proxy.
    private var client: ClientAddress { ClientAddress(peer: connection.peerAddress, head.fields, port.trustedProxies) }

    /// Whether the client has its answer and has not begun another request.
    var isAtRest: Bool {
        hasAnswered && posting == nil && idleSince != nil && connection.keptCount == 0 && connection.queued == 0
            && connection.isSilent
    }

    /// The timeout has expired. A connection that is idle between requests is closed silently; a client that has not
    /// sent a complete head or has not read its answer is counted as refused.
    private func giveUp() {
        // A reset would destroy the end of an answer that the system has not delivered yet.
        guard !isAtRest else { return connection.close() }
        port.didRefuse(408)
        connection.abort()
    }

    func connection(_ connection: Connection, didRead bytes: UnsafeRawBufferPointer) -> Int {
        // Do not read further requests until the client has read the previous answer.
        guard idleSince != nil, connection.queued == 0 else { return 0 }
        if posting != nil { return readBody(bytes) }
        switch reader.read(bytes) {
        case .incomplete: return 0
        case .refused(let status, let reason):
            refuse(status, String(describing: reason))
            return bytes.count
        case .complete(let count):
            didReadHead()
            return count
        }
    }

    private func didReadHead() {
        let target = String(decoding: head.pathAndQuery, as: UTF8.self)
        let isForwarded = head.fields.value(of: .xPikoForward) != nil
        var request = AdminRequest(target, method: head.traits.method, isForwarded: isForwarded)
        request.keepEmptySegment(for: port.routes)
        let routes = port.routes.filter { $0.matches(request.path) }
        route = routes.first { $0.method == (request.method == .head ? .get : request.method) }
        if let route { request.action = route.action }
        let hasBody = route.map { $0.method == .put } ?? (request.method == .post && port.longestBody > 0)
        let closes = isExtra || !head.traits.keepAlive || (head.traits.framing != .empty && !hasBody)
        let methods = routes.isEmpty ? request.methods : routes.map(\.method)
        guard hasBody || route != nil || methods.contains(request.method) else {
            return refuseMethod(allowing: methods, closes: closes)
        }
        if isExtra, !request.isForMonitors { return refuse(503, "too many connections") }
        if let hosts = port.hosts, let host = head.host, !hosts.admit(host, request) {
            return refuse(421, "host not served: name it in admin.hosts", closes: closes)
        }
        request.credentials = credentials
        request.host = head.host.map { String(decoding: $0, as: UTF8.self) } ?? ""
        if hasBody { expectBody(of: request, closes: closes) } else { answer(request, closes: closes) }
    }

    private func refuseMethod(allowing methods: [KnownMethod], closes: Bool) {
        port.didRefuse(405)
        var answer = HTTPResponse.error(405, "method not allowed")
        answer.fields = "allow: \(methods.map { "\($0)".uppercased() }.joined(separator: ", "))\r\n"
        finish(answer, closes: closes)
    }

    private func expectBody(of request: AdminRequest, closes: Bool) {
        var length = 0
        switch head.traits.framing {
        case .length(let bytes): length = Int(clamping: bytes)
        case .empty: break
        case .chunked, .untilClose: return refuse(400, "expected content-length")
        }
        if length > (route == nil ? port.longestBody : Self.maxPutBody) { return refuse(413, "body too large") }
        var request = request
        request.posted = []
        guard length > 0, port.admitsBody(request) else { return answer(request, closes: closes || length > 0) }
        posting = (request, length, closes)
    }

    private func readBody(_ bytes: UnsafeRawBufferPointer) -> Int {
        guard var waiting = posting else { return 0 }
        posting = nil  // otherwise the next line would copy what has arrived
        let part = bytes.prefix(waiting.missing)
        waiting.request.posted?.append(contentsOf: part)
        waiting.missing -= part.count
        if waiting.missing > 0 { posting = waiting } else { answer(waiting.request, closes: waiting.closes) }
        return part.count
    }

    private func answer(_ request: AdminRequest, closes: Bool) {
        if request.isOrder, port.gate?.tokens.takesOrders != true {
            return refuse(403, "orders need admin.auth: give it a key", closes: closes)
        }
        idleSince = nil
        timer?.disarm()
        var request = request
        admit(request) { [self] in
            switch $0 {
            case .success(let grant):
                if let grant, let refusal = port.operators?.refusal(of: request, by: grant) {
                    return refuse(request, refusal, closes: closes)
                }
                request.by = grant.map {
                    AdminOperator(bearer: $0.bearer, address: client.text, isForTenantsOnly: $0.scope == .tenants)
                }
                respond(to: request, by: grant, closes: closes)
            case .failure(let refusal): refuse(request, refusal, closes: closes)
            }
        }
    }

    private func respond(to request: AdminRequest, by grant: TokenGrant?, closes: Bool) {
        switch route?.handler ?? .page(port.respond) {
        case .page(let respond): respond(request) { [self] in finish($0, closes: closes) }
        case .events where request.method == .head:
            finish(HTTPResponse(contentType: EventStream.contentType, body: []), closes: closes)
        case .events(let accept):
            // The client reconnects after a change of keys, and is checked again then.
            let version = port.gate?.tokens.version
            let stream = EventStream(connection, request, isChunked: head.traits.version == .http11) { [port] in
                port.gate?.tokens.version == version && grant.map { port.operators?.isAdmitted($0) ?? false } ?? true
            }
            if let refusal = accept(stream) { return finish(refusal, closes: closes) }
            self.stream = stream
            stream.start()
        }
    }

    private func refuse(_ request: AdminRequest, _ refusal: AdminRefusal, closes: Bool) {
        port.gate?.tokens.count(refusal.fault)
        if request.isOrder {
            var refusal = refusal
            refusal.name = refusal.name ?? port.gate?.owner(of: head, refusedFor: refusal.fault)
            port.onRefusedOrder(request, refusal, client.text)
        }
        finish(port.operators?.answer(to: refusal) ?? .error(refusal.fault.status, refusal.text), closes: closes)
    }

    /// Checks the request's token or login. Calls `then` inside this call or in a later loop turn: with the reason if
    /// the request is rejected, and with nil if it is accepted without a token.
    private func admit(_ request: AdminRequest, _ then: @escaping (Result<TokenGrant?, AdminRefusal>) -> Void) {
        guard let gate = port.gate, gate.tokens.areAsked, request.needsToken else { return then(.success(nil)) }
        if let operators = port.operators, let login = try? head.presentedToken().token, LoginToken.isLogin(login) {
            return then(operators.admit(login))
        }
        switch gate.admit(head) {
        case .granted(let token): then(grant(of: token))
        case .refused(let fault): then(.failure(AdminRefusal(fault)))
        case .unverified(let token):
            ticket = gate.ask(token) { [self] verdict in
                ticket = nil
                then(verdict.mapError { AdminRefusal($0) }.flatMap(grant(of:)))
            }
        }
    }

    private func grant(of checked: CheckedToken) -> Result<TokenGrant?, AdminRefusal> {
        guard let grant = checked.grant else { return .success(nil) }
        return port.operators?.admit(grant) ?? .failure(AdminRefusal(.notPermitted))
    }

    private var credentials: [(name: String, value: String)] {
        let fields: [(String, KnownField)] = [
            ("x-piko-authorization", .xPikoAuthorization), ("authorization", .authorization),
        ]
        return fields.compactMap { name, known in
            head.fields.value(of: known).map { (name, String(decoding: $0, as: UTF8.self)) }
        }
    }

    private func refuse(_ status: UInt16, _ reason: String, closes: Bool = true) {
        port.didRefuse(status)
        finish(.error(status, reason), closes: closes)
    }

    private func finish(_ answer: HTTPResponse, closes: Bool) {
        idleSince = connection.loop.now
        hasAnswered = true
        let reason = String(describing: ErrorResponse.reason(answer.status))
        connection.write(
            """
            HTTP/1.1 \(answer.status) \(reason)\r
            date: \(WallTime.now.httpDate)\r
            content-type: \(answer.contentType)\r
            content-length: \(answer.body.count)\r
            \(answer.fields)\(ErrorResponse.hint(answer.status))\(closes ? "connection: close\r\n" : "")\r

            """, more: true)
        if head.traits.method != .head { answer.body.withUnsafeBytes { _ = connection.write($0) } }
        if connection.queued > 0 {
            lease = answer.lease
            connection.watchDrain()
        }
        isClosing = closes
        armTimer()
        if closes { connection.shut() }
        if connection.queued == 0 { didSend() }
    }

    private func armTimer() { timer?.arm(isClosing && connection.queued == 0 ? Self.closeTimeout : Self.timeout) }

    private func didSend() {
        if hasClientEnded { connection.close() } else if !isClosing { connection.resume() }
    }

    func connectionDidDrain(_ connection: Connection) {
        if idleSince != nil { armTimer() }
        guard connection.queued == 0 else { return }
        lease = nil
        if idleSince != nil { didSend() }
    }

    /// A client that half-closes after its request still gets the answer.
    func connectionDidEnd(_ connection: Connection) {
        hasClientEnded = true
        stream?.close()
        if idleSince != nil { connection.close() }
    }

    func connectionDidClose(_ connection: Connection, error: EngineError?) {
        timer = nil
        lease = nil
        stream?.didClose()
        if let ticket { port.gate?.cancel(ticket) }
        port.didClose(self)
    }
}
