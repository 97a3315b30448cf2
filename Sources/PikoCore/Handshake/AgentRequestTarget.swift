// SPDX-License-Identifier: MIT
// Classifies an agent's request to the upstream port: a tunnel, a shared connection, or an invalid request.
// `Permissions` decides who may serve which endpoint. Plain values.

/// The upgrade request of an agent.
public enum AgentRequestTarget {
    /// A tunnel for this endpoint.
    case endpoint(String)
    /// A shared connection, in which the agent's listeners open their tunnels.
    case connection
    case refused(status: UInt16, StaticString)

    public static let prefix = "/piko/v1/upstream/"

    /// - Parameters:
    ///   - isWithinAnother: the request arrived inside a shared connection. These cannot be nested.
    ///   - origins: the origins of web pages that may connect as agents.
    public init(_ head: RequestHead, isWithinAnother: Bool, origins: [String]) {
        let endpoint = Self.parseEndpoint(head.pathAndQuery)
        let isConnection =
            !isWithinAnother
            && RelayedDialAttestation.removingRelayPrefix(head.pathAndQuery).elementsEqual(Self.prefix.utf8)

        if endpoint == nil, !isConnection {
            self = .refused(status: 404, HandshakeRefusal.notFound.text)
        } else if head.traits.method != .get {
            self = .refused(status: 405, "method not allowed")
        } else if !WebSocketUpgradeCheck.isValid(head) {
            self = .refused(status: 400, ProxyError.upgradeRequired.text)
        } else if WebSocketUpgradeCheck.hasForbiddenOrigin(head, allowed: origins) {
            self = .refused(status: 403, ProxyError.foreignOrigin.text)
        } else {
            self = endpoint.map { .endpoint($0) } ?? .connection
        }
    }

    /// Refuses a request to the upstream port if its path, User-Agent or an `x-piko-*` header contains a control
    /// character. The HTTP parser rejects most of them, but not tabs, C1 controls or percent-encoded ones.
    public static func refusalForControlCharacters(_ head: RequestHead) -> HandshakeRefusal? {
        if UntrustedText.hasControlCharacter(PercentEncoding.decodeLeniently(Array(head.pathAndQuery))) {
            return HandshakeRefusal(status: 400, text: "control character in the endpoint name")
        }

        for index in 0..<head.fields.count {
            let field = head.fields[index]
            guard UntrustedText.hasControlCharacter(field.value) else { continue }
            let name = String(decoding: field.name, as: UTF8.self).lowercased()
            if name.hasPrefix("x-piko-") || name == "user-agent" {
                return HandshakeRefusal(status: 400, text: "control character in a header of the handshake")
            }
        }
        return nil
    }

    /// The endpoint that the request's target names; nil if it names no valid one.
    public static func parseEndpoint(_ target: UnsafeRawBufferPointer) -> String? {
        let path = RelayedDialAttestation.removingRelayPrefix(target).prefix { $0 != UInt8(ascii: "?") }
        guard path.starts(with: prefix.utf8) else { return nil }

        let rest = path.dropFirst(prefix.utf8.count)
        let segments = rest.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false)
        guard segments.allSatisfy({ !$0.isEmpty }), let name = PercentEncoding.decode(rest), name.count <= 256 else {
            return nil
        }
        return UntrustedText.hasControlCharacter(name) ? nil : String(decoding: name, as: UTF8.self)
    }
}
