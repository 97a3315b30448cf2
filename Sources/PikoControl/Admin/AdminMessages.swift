// SPDX-License-Identifier: MIT
// The requests to an admin port and its answers. Plain values, any thread; AdminConnection reads and writes them.

import PikoCore

/// A request to the admin port.
struct AdminRequest: Sendable {
    let method: KnownMethod
    /// The segments of the path, percent-decoded.
    let path: [String]
    /// The path and query as received.
    let target: String
    let query: QueryFields
    /// The node that should answer.
    var forward: String? { query["forward"] }
    /// Whether another node has forwarded the request.
    let isForwarded: Bool
    /// The header fields with the client's token. They are forwarded, because the answering node checks the token too.
    var credentials: [(name: String, value: String)] = []
    var host = ""
    /// The body of a POST request; nil for GET and HEAD.
    var posted: [UInt8]?
    /// Who asks; nil if the port asks for no token.
    var by: AdminOperator?

    init(_ target: String, method: KnownMethod = .get, isForwarded: Bool = false) {
        self.method = method
        self.target = target
        self.isForwarded = isForwarded
        path = target.prefix { $0 != "?" }.split(separator: "/").map(Self.decoded)
        query = QueryFields(text: target.utf8.drop { $0 != UInt8(ascii: "?") }.dropFirst())
    }

    /// Whether the request gives an order or asks for orders. These always need a token.
    var isOrder: Bool { ["revoked", "names", "routes", "dismissed"].contains(path.first ?? "") }

    /// Whether the page has this method.
    var isAllowed: Bool {
        switch method {
        case .get, .head: path.count < 2 || !isOrder
        case .put, .delete: path.count == 2 && isOrder
        default: false
        }
    }

    /// Whether the request is for a page of this node that load balancers and monitoring systems use. Such requests are
    /// answered even if the port has too many connections.
    var isForMonitors: Bool { isForProbes || forward == nil && path == ["metrics"] }

    /// Whether the request needs a token if the port requires tokens. Anyone may check the health of this node, but
    /// only operators may query other nodes.
    var needsToken: Bool { !isForProbes && !isForFile && !isForLogin }

    /// Whether a browser wants to log in.
    private var isForLogin: Bool { forward == nil && path == ["login"] }

    /// Whether the request asks for a part of the dashboard without data.
    private var isForFile: Bool { forward == nil && WebFile.answer(to: path, page: .dashboard) != nil }

    /// Whether the request asks for the health of this node.
    var isForProbes: Bool { forward == nil && (path == ["health"] || path == ["ready"]) }

    /// Decodes percent-encoded text. Invalid text is returned unchanged; it then matches no name.
    private static func decoded(_ text: Substring) -> String {
        PercentEncoding.decode(text.utf8).map { String(decoding: $0, as: UTF8.self) } ?? String(text)
    }
}

/// An answer of the admin port.
struct AdminAnswer: Sendable {
    var status: UInt16
    var contentType: String
    var body: [UInt8]
    /// More header lines, each with its line end.
    var fields = ""
    /// The memory reservation of the body, held until the answer has been sent.
    var lease: ByteBudget.Lease?

    init(status: UInt16 = 200, contentType: String, body: [UInt8]) {
        self.status = status
        self.contentType = contentType
        self.body = body
    }

    static func text(_ status: UInt16, _ body: String = "") -> AdminAnswer {
        AdminAnswer(status: status, contentType: "text/plain; charset=utf-8", body: Array(body.utf8))
    }

    static func json(_ status: UInt16, _ body: String) -> AdminAnswer {
        AdminAnswer(status: status, contentType: "application/json; charset=utf-8", body: Array("\(body)\n".utf8))
    }

    static func json(_ value: JSONValue) -> AdminAnswer { json(200, value.text) }

    static func error(_ status: UInt16, _ text: String) -> AdminAnswer {
        json(status, JSONValue.object([("error", .text(text))]).text)
    }
}
