// SPDX-License-Identifier: MIT
// An agent that a new process may replace, and its encoding for gossip. A plain value.

/// An agent whose tunnel was lost while clients depended on it.
public struct VanishedAgent: Hashable, Sendable {
    /// The id is empty if the listener has no resumable sessions.
    package let listener: ClusterListenerID
    package let process: AgentFingerprint
    /// A digest of the agent's tenant and subject.
    package let identity: String
    /// By the clock of the node that has lost the tunnel, in whole milliseconds.
    package let lostAt: WallTime

    package init(_ listener: ClusterListenerID, process: AgentFingerprint, identity: String, lostAt: WallTime) {
        self.listener = listener
        self.process = process
        self.identity = identity
        self.lostAt = WallTime(unixMilliseconds: lostAt.unixMilliseconds)
    }

    /// A listener name whose id has all other fields, joined by commas.
    package var joinedName: ClusterListenerID {
        let id: String = "\(process.text),\(identity),\(lostAt.unixMilliseconds),\(listener.id)"
        return ClusterListenerID(id: id, endpoint: listener.endpoint)
    }

    package init?(joinedName name: ClusterListenerID) {
        let parts: [Substring] = name.id.split(separator: ",", omittingEmptySubsequences: false)
        guard parts.count == 4, let process = AgentFingerprint(text: parts[0]), let time = UInt64(parts[2]) else {
            return nil
        }
        self.init(
            ClusterListenerID(id: String(parts[3]), endpoint: name.endpoint), process: process,
            identity: String(parts[1]), lostAt: WallTime(unixMilliseconds: time))
    }
}
