// SPDX-License-Identifier: MIT
// The header fields of the WebSocket handshake between our own processes. Piko 0.9 knows only the tenant, and every
// peer ignores fields that it does not know, so a missing field must always mean the older behaviour.

/// A field of HandshakeRequest or HandshakeResponse.
struct HandshakeField {
    let name: StaticString

    private init(_ name: StaticString) { self.name = name }

    static let agent = Self("x-piko-agent")
    static let allow = Self("x-piko-allow")
    static let attempt = Self("x-piko-attempt")
    static let callers = Self("x-piko-callers")
    static let certificateNotes = Self("x-piko-certificate-notes")
    static let channel = Self("x-piko-channel")
    static let connected = Self("x-piko-connected")
    static let datagrams = Self("x-piko-datagrams")
    static let dialled = Self("x-piko-dialled")
    static let early = Self("x-piko-early")
    static let exclusive = Self("x-piko-exclusive")
    static let forNode = Self("x-piko-for-node")
    /// Has no "x-", so that it passes a proxy that removes the others.
    static let framed = Self("piko-framed")
    static let halfClose = Self("x-piko-half-close")
    static let health = Self("x-piko-health")
    static let heartbeat = Self("x-piko-heartbeat")
    static let hosts = Self("x-piko-hosts")
    static let keyNotes = Self("x-piko-key-notes")
    static let label = Self("x-piko-label")
    static let lane = Self("x-piko-lane")
    static let lanes = Self("x-piko-lanes")
    static let large = Self("x-piko-large")
    static let listener = Self("x-piko-listener")
    static let lock = Self("x-piko-lock")
    static let loops = Self("x-piko-loops")
    static let lost = Self("x-piko-lost")
    static let lostTimeout = Self("x-piko-lost-timeout")
    static let machineID = Self("x-piko-place")
    static let mark = Self("x-piko-mark")
    static let noCertificate = Self("x-piko-no-certificate")
    static let node = Self("x-piko-node")
    static let nodes = Self("x-piko-nodes")
    static let notes = Self("x-piko-notes")
    static let passed = Self("x-piko-passed")
    static let path = Self("x-piko-path")
    static let ports = Self("x-piko-ports")
    static let progress = Self("x-piko-progress")
    static let proof = Self("x-piko-proof")
    static let proxyProtocol = Self("x-piko-proxy-protocol")
    static let publicURL = Self("x-piko-public-url")
    static let renewal = Self("x-piko-renewal")
    static let resume = Self("x-piko-resume")
    static let resumeTimeout = Self("x-piko-resume-timeout")
    static let seenAs = Self("x-piko-seen-as")
    static let service = Self("x-piko-protocol")
    static let session = Self("x-piko-session")
    static let shared = Self("x-piko-shared")
    static let standby = Self("x-piko-standby")
    static let sticky = Self("x-piko-sticky")
    static let streams = Self("x-piko-streams")
    static let tenant = Self("x-piko-tenant-id")
    static let unchecked = Self("x-piko-unchecked")
    static let uptime = Self("x-piko-uptime")
    static let via = Self("x-piko-via")
    static let visited = Self("x-piko-visited")
}

/// Collects the fields that have a value.
struct HandshakeWriter {
    private(set) var fields: [(name: String, value: String)] = []

    var lines: EscapedHeadText { EscapedHeadText(fields: fields) }

    @inline(__always) mutating func add(_ field: HandshakeField, value: (some CustomStringConvertible)?) {
        if let value { fields.append((field.name.description, value.description)) }
    }

    mutating func add(_ field: HandshakeField, if isSet: Bool) { add(field, value: isSet ? "1" : nil) }

    mutating func add(_ field: HandshakeField, list: [some CustomStringConvertible]) {
        add(field, value: list.isEmpty ? nil : list.map(\.description).joined(separator: ","))
    }
}

extension HeadFields {
    func has(_ field: HandshakeField) -> Bool { value(named: field.name) != nil }

    /// The first bytes of the value.
    func text(_ field: HandshakeField, limit: Int = 4096) -> String? {
        value(named: field.name).map { String(decoding: $0.prefix(limit), as: UTF8.self) }
    }

    /// nil unless the value is short and safe to print.
    func printableText(_ field: HandshakeField, limit: Int = 300) -> String? {
        guard let value = value(named: field.name), value.count <= limit, value.allSatisfy({ $0 > 0x20 && $0 < 0x7F })
        else { return nil }
        return String(decoding: value, as: UTF8.self)
    }
}
