// SPDX-License-Identifier: MIT
// The local ports that `PUT /ports` has ever handed out. A connection pool may remember a port for any length of time,
// so a port belongs to its first target forever, also after `DELETE`. Pure.

/// A host and port, and the endpoint of the network listener through which they are reached.
public struct EndpointNetworkTarget: Hashable, Sendable {
    public let endpoint: String
    public let target: NetworkTarget

    /// nil unless the endpoint is a valid id.
    public init?(endpoint: String, target: NetworkTarget?) {
        guard let target, EndpointName.isValid(endpoint) else { return nil }
        self.endpoint = endpoint
        self.target = target
    }

    /// Reads `/ports/{endpoint}/{host:port}`.
    public init?(portsPath path: some Collection<UInt8>) {
        let parts = path.split(separator: ByteClass.slash, omittingEmptySubsequences: false)
            .map { String(decoding: PercentEncoding.decode($0) ?? [], as: UTF8.self) }
        guard parts.count == 4, parts[0].isEmpty, parts[1] == "ports" else { return nil }
        self.init(endpoint: parts[2], target: NetworkTarget(parts[3]))
    }
}

public struct LocalPortAssignments: Equatable, Sendable {
    private struct PortAssignment: Equatable {
        /// Identifies the proxy and its server, because the same endpoint name at another server leads to another
        /// network. Percent-encoded.
        let owner: String
        let route: EndpointNetworkTarget
        var isOpen: Bool
    }

    private static let firstLine = "piko-ports 1"

    private let owner: String
    private var entries: [UInt16: PortAssignment] = [:]

    /// - Parameter owner: identifies this proxy. Several of them can share a file.
    public init(owner: String) { self.owner = PercentEncoding.pathSegment(owner) }

    /// Returns nil unless the whole text is understood.
    public init?(text: String, owner: String) {
        self.init(owner: owner)
        let content = text.unicodeScalars.first == "\u{FEFF}" ? String(text.unicodeScalars.dropFirst()) : text
        let lines = content.split(whereSeparator: \.isNewline)
        guard lines.first == Self.firstLine[...] else { return nil }

        for line in lines.dropFirst() {
            let words = line.split(separator: " ").map(String.init)
            guard words.count == 5, let port = UInt16(words[0]), entries[port] == nil,
                words[1] == "open" || words[1] == "closed",
                let route = EndpointNetworkTarget(endpoint: words[2], target: NetworkTarget(words[3]))
            else { return nil }
            entries[port] = PortAssignment(owner: words[4], route: route, isOpen: words[1] == "open")
        }
    }

    public var text: String {
        let lines = entries.sorted { $0.key < $1.key }.map { port, entry in
            "\(port) \(entry.isOpen ? "open" : "closed") \(entry.route.endpoint) \(entry.route.target) \(entry.owner)"
        }
        return ([Self.firstLine] + lines).map { "\($0)\n" }.joined()
    }

    /// The ports to listen on after a restart.
    public var openPorts: [UInt16: EndpointNetworkTarget] {
        entries.filter { $0.value.isOpen && $0.value.owner == owner }.mapValues(\.route)
    }

    private func assignedPorts(of route: EndpointNetworkTarget) -> [UInt16] {
        entries.filter { $0.value.route == route && $0.value.owner == owner }
            .sorted { ($0.value.isOpen ? 0 : 1, $0.key) < ($1.value.isOpen ? 0 : 1, $1.key) }.map(\.key)
    }

    /// The ports that the route may get, in order of preference: those that it had before, then those that were never
    /// used. The latter start at a hash of the route, so most routes get the same port again if the file is lost.
    public func candidatePorts(for route: EndpointNetworkTarget, in range: ClosedRange<UInt16>) -> [UInt16] {
        let hash = StableHash.fnv1a32("\(route.endpoint) \(route.target)")
        let start = range.lowerBound + UInt16(hash % UInt32(range.count))
        let all = Array(start...range.upperBound) + Array(range.lowerBound..<start)
        return assignedPorts(of: route) + all.filter { entries[$0] == nil }
    }

    /// - Parameter port: one of the route's candidates.
    public mutating func recordOpenPort(_ port: UInt16, for route: EndpointNetworkTarget) {
        precondition(entries[port].map { $0.route == route && $0.owner == owner } ?? true, "a port keeps its target")
        markPortsClosed(route)
        entries[port] = PortAssignment(owner: owner, route: route, isOpen: true)
    }

    public mutating func markPortsClosed(_ route: EndpointNetworkTarget) {
        for port in assignedPorts(of: route) { entries[port]?.isOpen = false }
    }
}
