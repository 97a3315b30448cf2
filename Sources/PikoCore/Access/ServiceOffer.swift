// SPDX-License-Identifier: MIT
// What an agent offers to forwards: its protocol, and whom its `allow` admits. Nodes gossip it, so that each can answer
// `piko forward list`. It never admits a connection: the agent's node checks the list itself. A plain value.

public struct ServiceOffer: Hashable, Sendable {
    /// Any but http.
    public let service: ServiceProtocol
    /// Hashes of elements of `allow`, because gossip may be unencrypted. Empty: the agent has no such list.
    private let allowed: [UInt64]

    /// So many fit into a gossip packet. A longer list becomes several offers.
    private static let maxAllowed = 32

    /// The offers of a tunnel; none if a forward cannot use it, or if its agent declares no protocol.
    public static func all(of service: ServiceProtocol?, allowed: AllowedClients?) -> [Self] {
        guard let service, service != .http else { return [] }
        guard let allowed else { return [Self(service: service, allowed: [])] }
        let hashes = Set(allowed.admitted.map(\.stableHash)).sorted()
        return stride(from: 0, to: hashes.count, by: maxAllowed).map {
            Self(service: service, allowed: Array(hashes[$0...].prefix(maxAllowed)))
        }
    }

    private init(service: ServiceProtocol, allowed: [UInt64]) {
        self.service = service
        self.allowed = allowed
    }

    /// The protocol and the hashes in hex, separated by dots.
    public var text: String { ([service.rawValue] + allowed.map { String($0, radix: 16) }).joined(separator: ".") }

    public init?(text: some StringProtocol) {
        let parts = text.split(separator: ".", omittingEmptySubsequences: false)
        let allowed = parts.dropFirst().compactMap { UInt64($0, radix: 16) }
        guard let service = parts.first.flatMap({ ServiceProtocol(rawValue: String($0)) }),
            allowed.count == parts.count - 1
        else { return nil }
        self.init(service: service, allowed: allowed)
    }

    /// The hashes of all elements of `allow` that would admit a client.
    /// - Parameter grant: nil if the server's rule admits everyone, and so reads no token.
    static func hashes(admitting grant: TokenGrant?) -> Set<UInt64> {
        var candidates: [Admitted] = [.everyone, .token]
        if let identity = grant?.identity {
            let address = BearerName(identity.account)
            candidates += [.address(address)] + identity.groups.map(Admitted.group)
            if let at = address.text.lastIndex(of: "@") { candidates.append(.domain(String(address.text[at...]))) }
        }
        return Set(candidates.filter { [$0].admit(grant) }.map(\.stableHash))
    }

    func admits(_ hashes: Set<UInt64>) -> Bool { allowed.isEmpty || allowed.contains(where: hashes.contains) }
}

extension Admitted {
    fileprivate var stableHash: UInt64 {
        switch self {
        case .everyone: StableHash.of("everyone")
        case .token: StableHash.of("token")
        case .address(let address): StableHash.of("address:\(address.text)")
        case .domain(let end): StableHash.of("domain:\(end)")
        case .group(let name): StableHash.of("group:\(name)")
        }
    }
}

extension EndpointMark {
    public var offer: ServiceOffer? { if case .offer(let offer) = self { offer } else { nil } }
}

extension ClusterNode {
    /// The offers of the agents at this node, by endpoint.
    public var offers: [String: [ServiceOffer]] {
        marks.mapValues { $0.compactMap(\.offer) }.filter { !$0.value.isEmpty }
    }

    public func offers(of endpoint: String) -> [ServiceOffer] { marks[endpoint]?.compactMap(\.offer) ?? [] }
}
