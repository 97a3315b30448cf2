// SPDX-License-Identifier: MIT
// The requests to an admin port and its answers. Plain values, any thread; AdminConnection reads and writes them.

import PikoCore

/// A request to the admin port.
package struct AdminRequest: Sendable {
    let method: KnownMethod
    /// The segments of the path, percent-decoded.
    package private(set) var path: [String]
    /// The path and query as received.
    let target: String
    package let query: QueryFields
    /// The node that should answer.
    var forward: String? { query["forward"] }
    /// Whether another node has forwarded the request.
    let isForwarded: Bool
    /// The header fields with the client's token. They are forwarded, because the answering node checks the token too.
    var credentials: [(name: String, value: String)] = []
    var host = ""
    /// The body of a POST request, or of a PUT to a feature; otherwise nil.
    package var posted: [UInt8]?
    /// Who asks; nil if the port asks for no token.
    package var by: AdminOperator?
    /// What the caller must be allowed to do; nil for a public route of a feature.
    var action: AdminAction?

    init(_ target: String, method: KnownMethod = .get, isForwarded: Bool = false) {
        self.method = method
        action = method == .put || method == .delete ? .order : .read
        self.target = target
        self.isForwarded = isForwarded
        path = target.prefix { $0 != "?" }.split(separator: "/").map(Self.decoded)
        query = QueryFields(text: target.utf8.drop { $0 != UInt8(ascii: "?") }.dropFirst())
    }

    /// Whether the request gives an order or asks for orders. These always need a token.
    var isOrder: Bool { isForOrders || action != .read && action != nil }

    private var isForOrders: Bool { ["revoked", "names", "routes", "dismissed"].contains(path.first ?? "") }

    /// The methods of the page, unless it belongs to a feature.
    var methods: [KnownMethod] {
        guard isForOrders, path.count >= 2 else { return [.get, .head] }
        return path.count == 2 ? [.put, .delete] : []
    }

    /// Whether the request is for a page of this node that load balancers and monitoring systems use. Such requests are
    /// answered even if the port has too many connections.
    var isForMonitors: Bool { isForProbes || forward == nil && path == ["metrics"] }

    /// Whether the request needs a token if the port requires tokens. Anyone may check the health of this node, but
    /// only operators may query other nodes.
    var needsToken: Bool { action != nil && !isForProbes && !isForFile && !isForLogin }

    /// Whether a browser wants to log in.
    private var isForLogin: Bool { forward == nil && path == ["login"] }

    /// Whether the request asks for a part of the dashboard without data.
    private var isForFile: Bool { forward == nil && WebFile.answer(to: path, page: .dashboard) != nil }

    /// Whether the request asks for the health of this node.
    var isForProbes: Bool { forward == nil && (path == ["health"] || path == ["ready"]) }

    /// Counts a final slash as an empty segment if a route takes one: `/tenants/` lacks its id, and is not the list.
    mutating func keepEmptySegment(for routes: [FeatureRoute]) {
        if target.prefix(while: { $0 != "?" }).hasSuffix("/"), routes.contains(where: { $0.matches(path + [""]) }) {
            path.append("")
        }
    }

    /// Decodes percent-encoded text. Invalid text is returned unchanged; it then matches no name.
    private static func decoded(_ text: Substring) -> String {
        PercentEncoding.decode(text.utf8).map { String(decoding: $0, as: UTF8.self) } ?? String(text)
    }
}

/// An answer of the admin port.
package struct HTTPResponse: Sendable {
    var status: UInt16
    var contentType: String
    var body: [UInt8]
    /// More header lines, each with its line end.
    package var fields = ""
    /// The memory reservation of the body, held until the answer has been sent.
    var lease: ByteBudget.Lease?

    package init(status: UInt16 = 200, contentType: String, body: [UInt8]) {
        self.status = status
        self.contentType = contentType
        self.body = body
    }

    static func text(_ status: UInt16, _ body: String = "") -> HTTPResponse {
        HTTPResponse(status: status, contentType: "text/plain; charset=utf-8", body: Array(body.utf8))
    }

    static func json(_ status: UInt16, _ body: String) -> HTTPResponse {
        HTTPResponse(status: status, contentType: "application/json; charset=utf-8", body: Array("\(body)\n".utf8))
    }

    package static func json(_ value: JSONValue) -> HTTPResponse { json(200, value.text) }

    package static func error(_ status: UInt16, _ text: String) -> HTTPResponse {
        json(status, JSONValue.object([("error", .text(text))]).text)
    }
}
