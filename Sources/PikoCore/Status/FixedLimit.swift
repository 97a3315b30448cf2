// SPDX-License-Identifier: MIT
// The hard-coded limits that no error response reports. Reaching one is logged and counted in a metric. The manual
// lists each of them, which a test checks.

/// The raw value is the name in the log, the metrics and the manual.
public enum FixedLimit: String, CaseIterable, Sendable {
    case queuedPerEndpoint = "queued_requests_per_endpoint"
    case queuedPerClient = "queued_requests_per_client"
    case offlineEndpoints = "offline_endpoints"
    case offlineAgents = "offline_agents"
    case agentSearches = "agent_searches"
    case interruptedSessions = "interrupted_sessions"
    case refusedFarewells = "refused_farewells"
    case tableEntries = "table_entries"
    case tableReserve = "table_reserve"
    case gossipKeys = "gossip_keys"
    case gossipSeeds = "gossip_seeds"
    case signingTenants = "signing_tenants"
    case tenantTokens = "tenant_tokens"
    case tenantProblems = "tenant_problem_series"
    case auditSubjects = "audit_subjects"
    case auditPath = "audit_path_bytes"
    case callerName = "caller_name_bytes"
    case udpAddresses = "udp_service_addresses"
    case unresponsiveTargets = "unresponsive_targets"
    case loggedHeaders = "logged_headers"
    case lostTimeout = "lost_timeout_seconds"
    case kubernetesEvents = "kubernetes_events"

    public var value: Int {
        switch self {
        case .queuedPerEndpoint: 8_192
        case .queuedPerClient: 4_096
        case .offlineEndpoints, .tableReserve, .interruptedSessions: 10_000
        case .offlineAgents, .tableEntries: 100_000
        case .agentSearches, .refusedFarewells, .tenantProblems: 1_000
        // 100,000 tunnels with four marks each, and as many deleted keys before a compaction.
        case .gossipKeys: 1_000_000
        case .gossipSeeds, .loggedHeaders: 64
        case .signingTenants: 2_000
        case .auditSubjects: 20_000
        case .auditPath: 512
        case .callerName: 255
        case .udpAddresses: 16
        case .unresponsiveTargets: 32
        case .lostTimeout: 600
        case .kubernetesEvents, .tenantTokens: 100
        }
    }

    /// What happens beyond the limit.
    public var effect: String {
        switch self {
        case .queuedPerEndpoint, .queuedPerClient: "further requests fail instead of waiting for their agent"
        case .offlineEndpoints: "further offline endpoints are not listed, and their requests do not wait"
        case .offlineAgents: "further offline agents are listed only if they have a token"
        case .agentSearches: "further forwards wait for their own timeout if their agent has exited"
        case .interruptedSessions: "some interrupted sessions wait for connect.resume even after a revocation"
        case .refusedFarewells: "agents keep further sessions of refused forwards until connect.resume expires"
        case .tableEntries: "further entries of this kind are not stored"
        case .tableReserve: "further entries of this tenant are not stored, to leave room for the others"
        case .gossipKeys: "further changes of that peer are ignored"
        case .gossipSeeds: "further addresses of cluster.join are not contacted"
        case .signingTenants: "devices of further tenants do not move to a new secret"
        case .tenantTokens: "further tokens of this tenant are not recorded, so a rotation ends them"
        case .tenantProblems: "further problems of tenants count as the cluster's"
        case .auditSubjects: "further uses of endpoints get no audit line"
        case .auditPath: "the audit log has the beginning of the path"
        case .callerName: "the audit log has the beginning of the name"
        case .udpAddresses: "further addresses of the service are not tried"
        case .unresponsiveTargets: "sessions for further targets wait for the dial timeout before they fail over"
        case .loggedHeaders: "further headers are not logged"
        case .lostTimeout: "the node closes a silent tunnel before connect.lost_timeout"
        case .kubernetesEvents: "further warnings get no Kubernetes Event"
        }
    }
}
