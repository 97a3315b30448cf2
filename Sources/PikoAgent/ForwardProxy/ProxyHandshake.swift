// SPDX-License-Identifier: MIT
// Handles the handshake of a client of `piko forward proxy`: SOCKS5, HTTP CONNECT, a request for an http:// URL, or a
// request for `/ports`. Loop-confined.

import PikoClient
import PikoCore
import PikoEngine
import PikoRuntime

#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
    import class PikoEngine.Timer
#endif

final class ProxyHandshake: ConnectionHandler {
    /// Time for the whole handshake, and for the client to read a refusal.
    private static let timeout: TimeAmount = .seconds(10)
    /// Large enough for a browser's cookies.
    private static let headLimits = HeadLimits(bytes: 32 * 1024, fields: 128)
    private static let limitMessage = "too many connections: raise proxy.max_connections"

    private let client: Connection
    private let number: UInt64
    private unowned let proxy: ForwardProxy
    private var timer: Timer?
    /// The parser for the client's protocol. The first byte selects one of the two.
    private var socks: SOCKSHandshake?
    private var http: RequestReader?
    /// The SOCKS client's user name, once its password was accepted.
    private var endpoint = ""
    private var isRequestRead = false

    init(_ client: Connection, number: UInt64, proxy: ForwardProxy) {
        self.client = client
        self.number = number
        self.proxy = proxy
    }

    func start() {
        client.handler = self
        client.setKeptLimit(Self.headLimits.bytes)
        timer = Timer(on: client.loop) { [unowned self] in client.abort() }
        timer?.arm(Self.timeout)
        client.startReading()
    }

    func abort() {
        isRequestRead = true
        client.abort()
        unregisterFromProxy()
    }

    private func unregisterFromProxy() {
        timer = nil
        proxy.handshakeDidEnd(number)
    }

    func connection(_ connection: Connection, didRead bytes: UnsafeRawBufferPointer) -> Int {
        guard !isRequestRead else { return bytes.count }

        if socks == nil, http == nil {
            if bytes.first == SOCKSHandshake.version {
                socks = SOCKSHandshake()
            } else {
                http = RequestReader(limits: Self.headLimits)
                http?.head.isForForwardProxy = true
            }
        }
        assert((socks == nil) != (http == nil), "a client speaks exactly one protocol")

        if let step = socks?.parseNextMessage(bytes) { return handleSOCKS(step) ?? bytes.count }
        switch http?.read(bytes) {
        case .incomplete?, nil: return 0
        case .refused(let status, let text)?:
            respond(Int(status), error: "\(text)")
            return bytes.count
        case .complete(let count)?:
            if let head = http?.head { handleHTTP(head) }
            return count
        }
    }

    func connectionDidEnd(_ connection: Connection) {
        if !isRequestRead { client.close() }
    }

    func connectionDidClose(_ connection: Connection, error: EngineError?) { unregisterFromProxy() }

    /// Sends the final bytes and closes the connection.
    private func sendAndClose(_ bytes: [UInt8]) {
        isRequestRead = true
        bytes.withUnsafeBytes { _ = client.write($0) }
        client.close()
        timer?.arm(Self.timeout)
    }

    /// Hands the client to the proxy. Bytes after its request stay unread, so that the service gets them.
    private func connect(
        to route: EndpointNetworkTarget, replyIfFull full: [UInt8], prepare: (ForwardedConnection) -> Void
    ) {
        client.stopReading()
        client.setKeptLimit(0)
        guard proxy.connect(client, to: route, prepare: prepare) else { return sendAndClose(full) }
        isRequestRead = true
        unregisterFromProxy()
    }

    private func checkPassword(_ password: [UInt8]?) -> Bool {
        if proxy.password.accepts(password ?? []) { return true }
        // Many HTTP clients first try without a password, so a missing one is not logged.
        if password != nil { proxy.log.peer(.warn, "wrong password for the proxy") }
        return false
    }

    // MARK: SOCKS5

    /// Returns how many bytes were consumed, or nil if all of them were.
    private func handleSOCKS(_ step: SOCKSHandshake.ParseResult) -> Int? {
        switch step {
        case .needsMore: return 0
        case .greeted(let reply, let count):
            reply.withUnsafeBytes { _ = client.write($0) }
            return count
        case .credentials(let user, let password, let count):
            guard checkPassword(password) else {
                return handleSOCKS(.refused(reply: SOCKSHandshake.authenticationReply(isAuthenticated: false)))
            }
            endpoint = user
            SOCKSHandshake.authenticationReply(isAuthenticated: true).withUnsafeBytes { _ = client.write($0) }
            return count
        case .connect(let target, let count):
            guard let route = EndpointNetworkTarget(endpoint: endpoint, target: target) else {
                proxy.log.peer(.warn, "invalid endpoint or target") { $0.add("hint", "the user name is the endpoint") }
                return handleSOCKS(.refused(reply: SOCKSHandshake.ReplyCode.notAllowed.reply))
            }
            connect(to: route, replyIfFull: SOCKSHandshake.ReplyCode.failed.reply) { forwarded in
                forwarded.reply = { Self.socksReplyCode($0).reply }
            }
            return count
        case .refused(let reply):
            sendAndClose(reply)
            return nil
        }
    }

    private static func socksReplyCode(_ failure: DialFailure?) -> SOCKSHandshake.ReplyCode {
        guard let failure else { return .succeeded }
        return switch failure.status {
        case 401, 403: .notAllowed
        case 502, 504: .hostUnreachable
        default: .failed
        }
    }

    // MARK: HTTP

    private func handleHTTP(_ head: RequestHead) {
        // A proxied request has an absolute URL. It must never reach `/ports`, even if an attacker chose its URL.
        guard head.targetAsSent.first == UInt8(ascii: "/") else { return handleProxyRequest(head) }

        let value = head.fields.value(of: .authorization)
        guard checkPassword(Self.basicCredentials(value)?.password) else {
            return respond(
                401, error: "the proxy's password is needed", lines: "www-authenticate: Basic realm=\"piko\"\r\n")
        }

        guard let route = EndpointNetworkTarget(portsPath: head.pathAndQuery) else {
            return respond(404, error: "expected /ports/ENDPOINT/HOST:PORT")
        }
        guard head.traits.method == .put || head.traits.method == .delete else {
            return respond(405, error: "expected PUT or DELETE", lines: "allow: PUT, DELETE\r\n")
        }

        isRequestRead = true
        timer?.disarm()
        proxy.setPortOpen(for: route, isOpen: head.traits.method == .put, replyToHandshake: number)
    }

    private func handleProxyRequest(_ head: RequestHead) {
        guard let (user, password) = Self.basicCredentials(head.fields.value(of: .proxyAuthorization)),
            checkPassword(password)
        else {
            let challenge: EscapedHeadText = "proxy-authenticate: Basic realm=\"piko\"\r\n"
            return respond(407, error: "expected the endpoint as user name, and the proxy's password", lines: challenge)
        }

        let isTunnel = head.traits.method == .connect
        let request = isTunnel ? nil : ProxiedRequest(head)
        guard isTunnel || request != nil else {
            return respond(400, error: "expected an http:// URL with a valid host, or CONNECT for https://")
        }
        let target = request?.target ?? NetworkTarget(String(decoding: head.targetAsSent, as: UTF8.self))
        guard let route = EndpointNetworkTarget(endpoint: user, target: target) else {
            return respond(400, error: "invalid endpoint or target")
        }

        let success: [UInt8] = isTunnel ? Array("HTTP/1.1 200 OK\r\n\r\n".utf8) : []
        connect(to: route, replyIfFull: Self.makeJSONResponse(503, text: Self.limitMessage)) { forwarded in
            forwarded.reply = { $0.map(Self.makeErrorResponse(to:)) ?? success }
            guard let request else { return }
            forwarded.startRelay = { HTTPRequestRelay(request, from: $0, to: $1, onEnd: $2) }
        }
    }

    private static func makeErrorResponse(to failure: DialFailure) -> [UInt8] {
        switch failure.reason {
        // Report a 401 as 403: the server has rejected the forward's own token, so other client credentials would not
        // help.
        case .refused(let refusal) where [401, 403, 504].contains(refusal.status):
            makeJSONResponse(refusal.status == 504 ? 504 : 403, text: refusal.text)
        default: makeJSONResponse(502, text: failure.description)
        }
    }

    /// - Parameter result: the opened port; nil after DELETE.
    func respondToPortRequest(_ result: Result<UInt16?, ProxyPortStore.Failure>) {
        switch result {
        case .success(let port?):
            let json = JSONValue.object([("port", .number(UInt64(port))), ("addr", .text("127.0.0.1:\(port)"))])
            sendAndClose(Self.makeJSONResponse(200, text: "OK", json: json))
        case .success(nil): sendAndClose(Self.makeJSONResponse(200, text: "OK", json: .object([])))
        case .failure(let failure): respond(503, error: failure.description)
        }
    }

    /// Reads Basic credentials (RFC 7617).
    private static func basicCredentials(_ value: UnsafeRawBufferPointer?) -> (user: String, password: [UInt8])? {
        guard let value, String(decoding: value.prefix(6), as: UTF8.self).lowercased() == "basic ",
            let text = Data(base64Encoded: Data(value.dropFirst(6))), let colon = text.firstIndex(of: UInt8(ascii: ":"))
        else { return nil }
        return (String(decoding: text[..<colon], as: UTF8.self), Array(text[(colon + 1)...]))
    }

    private func respond(_ status: Int, error: String, lines: EscapedHeadText = "") {
        sendAndClose(Self.makeJSONResponse(status, text: error, lines: lines))
    }

    /// Builds a JSON response. The reason phrase repeats the error, because most clients show nothing else after
    /// CONNECT.
    static func makeJSONResponse(_ status: Int, text: String, lines: EscapedHeadText = "", json: JSONValue? = nil)
        -> [UInt8]
    {
        let reason = String(decoding: text.utf8.prefix(200).filter { $0 >= 0x20 && $0 < 0x7F }, as: UTF8.self)
        let body = (json ?? .object([("error", .text(text))])).text + "\n"
        var head: EscapedHeadText = "HTTP/1.1 \(status) \(reason)\r\ncontent-type: application/json\r\n"
        head += "content-length: \(body.utf8.count)\r\nconnection: close\r\n\(lines)\r\n"
        return Array((head.text + body).utf8)
    }
}
