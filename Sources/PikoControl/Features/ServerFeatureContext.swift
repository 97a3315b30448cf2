// SPDX-License-Identifier: MIT
// The narrow view of the server that a feature gets. Control loop only; the Sendable values that it returns can be used
// on any thread.

import PikoCluster
import PikoCore
import PikoEngine
import PikoRuntime

/// The services that the server provides to a feature.
package protocol ServerFeatureContext {
    var loop: EventLoop { get }
    var configuration: ServerConfiguration { get }
    var nodeID: String { get }
    var log: Log { get }
    var audit: Log { get }
    var reports: ProblemReports { get }
    /// False while the node starts or drains.
    var isServing: Bool { get }

    var directory: LockedEndpointDirectory { get }
    var admission: any AdmissionContext { get }

    var table: NodeTable { get }
    /// Whether the node has read the shared table from its peers, or is the first node of its cluster.
    var hasReadTable: Bool { get }
    /// Why peers would not receive a new entry; nil if they would.
    var tableSharingProblem: String? { get }
    /// - Parameter report: the result of a write; nil before it.
    func tableStorage(after report: TableBroadcast.DeliveryReport?) -> TableStorage
    /// Writes entries, and waits for the disk and for the peers.
    func writeAndBroadcastEntries<Value>(
        _ kind: TableKind<Value>, entries: [(name: String, value: Value?)],
        completion: @escaping (TableBroadcast.WriteResult) -> Void)
    /// Sends the entries that were written since `mark`, and waits for the peers.
    func broadcastTableChanges(since mark: TableRevision, completion: @escaping (BroadcastReceipt) -> Void)
    /// Makes an isolated node treat its own table as complete. Returns false if it is not isolated.
    func forceEndIsolation() -> Bool
    /// The peers that do not announce a feature, including unreachable ones.
    func peers(without feature: FeatureName) -> [String]

    var logouts: any LogoutStore { get }
    var certificates: CertificateFeatureContext { get }
    /// Builds long pages of the admin port in the background.
    var pageBuilder: BackgroundJobQueue { get }
    func makeDiagnosticsSource() -> NodeDiagnosticsSource

    func isRevoked(_ name: String) -> Bool
    /// Ends the tunnels and clients that are no longer permitted. The closure can be called on any thread.
    var recheckAccess: @Sendable () -> Void { get }

    /// The selected endpoints that have an agent on any node.
    func servedEndpoints(where isWanted: (String) -> Bool) -> [String]
    /// The agents that served a selected endpoint before and are not revoked, as the shared table remembers them.
    func formerAgents(where isWanted: (String) -> Bool) -> [FleetAgent]
    /// Collects what each node knows about the selected agents, including offline ones, and which peers did not
    /// respond. `FleetTable` merges the parts. Peers check the token of the request.
    func collectAgentsFromAllNodes(
        _ selection: FleetFilter, for request: AdminRequest,
        completion: @escaping ([FleetAgent], _ silent: [String]) -> Void)
    /// Collects the agents and callers that need an old secret, and which peers did not respond.
    func collectUsersOfOldSecrets(
        for request: AdminRequest, completion: @escaping ([SigningSecretUsage], _ silent: [String]) -> Void)
    /// The connected agents of each active node. `completion` runs in a later loop turn.
    /// - Parameter stamps: the version stamp of each node's last report. Nodes omit unchanged agents.
    func collectAgentReports(
        for request: AdminRequest, since stamps: [String: String], completion: @escaping ([NodeAgentsReport]) -> Void)
}

extension ServerFeatureContext {
    package func writeAndBroadcastEntry<Value>(
        _ kind: TableKind<Value>, named name: String, value: Value,
        completion: @escaping (TableBroadcast.WriteResult) -> Void
    ) {
        writeAndBroadcastEntries(kind, entries: [(name, value)], completion: completion)
    }
}
