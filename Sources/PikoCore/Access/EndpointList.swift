// SPDX-License-Identifier: MIT
// Which endpoints `piko forward list` shows to a principal. Pure: the caller passes the offers and the time.

public struct EndpointList: Sendable {
    public struct Row: Hashable, Sendable {
        public let endpoint: String
        public let service: ServiceProtocol
        public let isOnline: Bool
        public var isPublic = false
    }

    /// Where the proxy port serves the list.
    public static let path = "/_piko/v1/endpoints"

    /// Sorted by endpoint and protocol.
    public let rows: [Row]

    /// - Parameters:
    ///   - online: the offers of connected agents, by endpoint.
    ///   - offline: the last offers of endpoints without an agent.
    public init(
        for grant: TokenGrant, from address: NumericAddress?, online: [String: [ServiceAdvertisement]],
        offline: [String: [ServiceAdvertisement]], rules: AccessRules, revocations: some RevocationLookup,
        now: WallTime, exposure: PublicExposureClassifier? = nil, workloads: WorkloadList = WorkloadList()
    ) {
        let named = ServiceAdvertisement.allowEntryHashes(admitting: grant)
        let anonymous = ServiceAdvertisement.allowEntryHashes(admitting: nil)
        var principal = Principal(grant, from: address)

        var rows: Set<Row> = []
        for (endpoint, offers) in online.merging(offline, uniquingKeysWith: { first, _ in first }) {
            let own = EndpointRules(for: endpoint, by: rules)
            for offer in offers {
                principal.target = offer.service == .network ? .probe : nil
                // An endpoint that only `everyone` allows is not listed: its secret name may be its only protection.
                guard let rule = own.matchForNonHTTPClient(isUDP: offer.service == .udp).rule,
                    Permissions.denialReason(
                        for: principal, using: endpoint, by: rule, workloads: workloads, revocations: revocations,
                        now: now)
                        == nil,
                    !rule.admitsEveryone
                        || rule.admitsExplicitly(grant)
                            && (grant.identity != nil
                                || workloads.permits(grant, toReach: endpoint, target: principal.target)),
                    grant.bearer.tenant.map({ revocations.isEndpoint(endpoint, ownedByTenant: $0) }) ?? true,
                    offer.admitsClient(withHashes: rule.admitsEveryone ? anonymous : named)
                else { continue }

                var row = Row(endpoint: endpoint, service: offer.service, isOnline: online[endpoint] != nil)
                row.isPublic =
                    exposure?.isPublic(endpoint, offers: offers.filter { $0.service == row.service }) ?? false
                rows.insert(row)
            }
        }

        self.rows = rows.sorted { ($0.endpoint, $0.service.rawValue) < ($1.endpoint, $1.service.rawValue) }
    }

    public func json(status: (_ endpoint: String) -> EndpointStatus?, time: (WallTime) -> JSONValue) -> JSONValue {
        .list(
            rows.map { row in
                var fields: [(String, JSONValue)] = [
                    ("endpoint_id", .text(row.endpoint)), ("protocol", .text(row.service.rawValue)),
                    ("online", .flag(row.isOnline)),
                ]
                if row.isPublic { fields.append(("public", .flag(true))) }
                return .object(fields + (status(row.endpoint) ?? .longOffline).jsonFields(time: time))
            })
    }
}
