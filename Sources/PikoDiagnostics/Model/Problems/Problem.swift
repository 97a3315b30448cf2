// SPDX-License-Identifier: MIT
// One entry of the list of problems. The dashboard, `piko server status problems`, `notify.url`, the metrics and the
// error page for clients read the same list. Plain values, any thread.

import PikoCore

/// One fault of the cluster, with a description, a cause and a remedy for the operator.
struct Problem: Equatable, Sendable {
    /// The raw value is the label in the metrics. Within a level, the list is sorted in this order: causes before
    /// symptoms.
    enum Kind: String, CaseIterable, Sendable {
        case nodeRestarts = "node_restarts"
        case nodeSilent = "node_silent"
        case nodeIsolated = "node_isolated"
        case nodeUnresponsive = "node_unresponsive"
        case portClosed = "port_closed"
        case addressWrong = "address_wrong"
        case gossipKeysDiffer = "gossip_keys_differ"
        case accessOpen = "access_open"
        case settingsDiffer = "settings_differ"
        case certificateEnds = "certificate_ends"
        case diskFull = "disk_full"
        case limitReached = "limit_reached"
        case tokenKeysMissing = "token_keys_missing"
        case ssoUnavailable = "sso_unavailable"
        case deviceRefused = "device_refused"
        case agentsRefused = "agents_refused"
        case agentRestarts = "agent_restarts"
        case tunnelsCut = "tunnels_cut"
        case requestsFail = "requests_fail"
        case requestsUnanswered = "requests_unanswered"
        case requestsRefused = "requests_refused"
        case agentFails = "agent_fails"
        case callerFails = "caller_fails"
        case reloadRejected = "reload_rejected"
        case agentOutage = "agent_outage"
        case noSecondNode = "no_second_node"
        case notifyFails = "notify_fails"
        case filesRefused = "files_refused"
        case keyChanged = "key_changed"
        case tokenEnds = "token_ends"
        case identityShared = "identity_shared"
        case clockDiffers = "clock_differs"
        case versionsDiffer = "versions_differ"
        case noAgents = "no_agents"
        case agentGone = "agent_gone"
        case serviceUnhealthy = "service_ill"
    }

    enum Level: String, CaseIterable, Comparable, Sendable {
        /// Clients are affected, or the cluster grants more access than it should.
        case critical = "now"
        case warning = "soon"

        static func < (one: Self, other: Self) -> Bool { one == .critical && other == .warning }
    }

    /// When the alert for a problem is sent to `notify.url`.
    enum AlertTiming: Sendable { case afterDelay, atOnce, never }

    let kind: Kind
    /// Distinguishes the problems of one kind: a node, an endpoint or a host. A merged problem has the subject of its
    /// first member.
    let subject: String
    var level: Level
    /// The description, in complete sentences, because an alert may show nothing else.
    var what: String
    /// The cause; empty if it is unknown.
    var why = ""
    /// `why` without its statement that the cause is unknown; empty unless requests fail.
    var symptom = ""
    /// Whether agents are refused because of their token.
    var concernsToken = false
    /// The remedy, in whole sentences; empty unless the cause is certain.
    var advice = ""
    /// A command or configuration line that the operator can copy to fix the problem; empty if there is none.
    var command = ""
    /// When the problem began. If it is nil, `UnresolvedProblemTracker` sets it to the time at which it was first
    /// listed.
    var since: WallTime?
    /// The affected endpoints, sorted.
    var endpoints: [String] = []
    /// Whether more endpoints are affected than `endpoints` lists.
    var isPartial = false
    /// The names of the entries that were merged into this one, or that it explains.
    var covered: [String] = []
    var delivery = AlertTiming.afterDelay
    /// Such a problem has a name of its own, so it cannot keep a real one from being resolved and sent again.
    var isOfStranger = false
    /// The tenant or other owner that the problem belongs to. When the list is too long, each owner gets a fair share
    /// of it.
    var owner = FairShareOwner.unknown
    /// The affected tenants. If it is empty, the owners of `endpoints` apply.
    var tenants: Set<String> = []
    /// Whether the problem is the cluster's even if it affects only endpoints of tenants.
    var isOfCluster = false
    /// The nodes that `what` and `why` name. These texts stay without addresses, because programs compare them.
    var nodes = NodeAddresses()

    init(_ kind: Kind, subject: String, level: Level, what: String) {
        self.kind = kind
        self.subject = subject
        self.level = level
        self.what = what
    }

    /// A key that identifies the problem for as long as it lasts. Records of sent alerts are stored under it in the
    /// shared table.
    var name: String { Self.makeProblemName(kind, subject: isOfStranger ? "stranger \(subject)" : subject) }

    /// Whether the texts can name nodes. The others name endpoints and agents, which may be called the same.
    var namesNodes: Bool {
        switch kind {
        case .agentGone, .agentRestarts, .agentOutage, .agentFails, .tunnelsCut, .serviceUnhealthy, .noAgents: false
        case .requestsFail, .requestsUnanswered, .requestsRefused, .callerFails: false
        case .tokenEnds, .deviceRefused: false
        default: true
        }
    }

    static func makeProblemName(_ kind: Kind, subject: String) -> String { "\(kind.rawValue) \(subject)" }
}

/// The problem names and endpoints that a problem covers. They are kept after the problem has left the list, to decide
/// whether it is resolved.
struct ProblemScope: Sendable {
    /// nil if a newer version stored a kind that this one does not know.
    let kind: Problem.Kind?
    let subject: String
    let names: Set<String>
    let endpoints: Set<String>
    private var tenants: Set<String> = []
    private var isOfCluster = false

    init(_ problem: Problem) {
        kind = problem.kind
        subject = problem.subject
        names = Set(problem.covered + [problem.name])
        endpoints = Set(problem.endpoints)
        tenants = problem.tenants
        isOfCluster = problem.isOfCluster
    }

    /// Reconstructs the scope from a stored problem name, which is all that is left after a restart.
    init(name: String) {
        let words = name.split(separator: " ", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
        let subject = words.count == 2 ? words[1] : ""
        let kind = Problem.Kind(rawValue: words[0])
        self.kind = kind
        self.subject = subject
        names = [name]
        switch kind {
        case .agentGone, .agentRestarts, .requestsFail, .requestsUnanswered:
            endpoints = subject.isEmpty ? [] : [subject]
        case .serviceUnhealthy: endpoints = [String(subject[..<(subject.lastIndex(of: " ") ?? subject.endIndex)])]
        default: endpoints = []
        }
    }

    /// The endpoints that need a successful request before the problem counts as resolved.
    var watchedEndpoints: Set<String> { kind == .requestsFail || kind == .requestsUnanswered ? endpoints : [] }

    /// The affected tenants, sorted; none if the problem is the cluster's.
    func affectedTenants(tenantOfEndpoint: (String) -> String?) -> [String] {
        guard !isOfCluster else { return [] }
        return (tenants.isEmpty ? Set(endpoints.compactMap(tenantOfEndpoint)) : tenants).sorted()
    }

    /// Whether `other` is of the same kind, and affects only a subset of this scope.
    func contains(_ other: ProblemScope) -> Bool {
        guard kind == other.kind else { return false }
        return other.endpoints.isEmpty ? other.names.isSubset(of: names) : other.endpoints.isSubset(of: endpoints)
    }
}
