// SPDX-License-Identifier: MIT
// Entries about what single nodes notice: a full disk, a limit that refuses somebody, machines that share a name. Pure.

extension Troubles {
    static func notices(_ nodes: [NodeFacts]) -> [Trouble] {
        nodes.flatMap { node in
            node.notices.compactMap { notice in
                // Those of a newer node are unknown.
                var trouble =
                    ofMachine(notice, on: node.id) ?? ofKeys(notice, on: node.id, node.time) ?? ofAgents(notice)
                trouble?.since = notice.since
                return trouble
            }
        }
    }

    /// What a node cannot do any more.
    private static func ofMachine(_ notice: NodeFacts.Notice, on node: String) -> Trouble? {
        switch notice.about {
        case "disk":
            var trouble = Trouble(.diskFull, node, .now, "\(node) cannot write to its disk.")
            trouble.why = "\(notice.subject): \(notice.detail)."
            trouble.advice =
                "Make room, or make this folder writable. Until then, a restart of all nodes forgets who is locked out."
            return trouble
        case "limit":
            var trouble = Trouble(
                .limitReached, "\(node) \(notice.subject)", .now, "\(node) refuses \(notice.detail).")
            trouble.why = "It has reached \(notice.subject)."
            trouble.advice = "\(notice.subject.contains(".") ? "Raise this limit" : "See its log"), or add a node."
            return trouble
        case "quota":
            var trouble = Trouble(
                .limitReached, "\(node) \(notice.subject)", .soon, "\(node) refuses \(notice.detail).")
            trouble.why = "They have reached \(notice.subject)."
            trouble.advice = "If they are many people behind one address, raise this limit."
            return trouble
        case "files":
            var trouble = Trouble(.filesRefused, node, .soon, "\(node) cannot use its new certificate files.")
            trouble.why = "They are damaged or do not belong together, so it still uses the old ones."
            trouble.advice = "See its log, and replace the files."
            return trouble
        case "node":
            var trouble = Trouble(
                .identityShared, notice.subject, .now, "Two nodes have the id \(notice.subject).")
            trouble.why = "The other one is at \(notice.detail)."
            trouble.advice = "Give each node a cluster.node_id of its own, or leave it out."
            return trouble
        default: return nil
        }
    }

    /// Keys that somebody has to replace or to correct.
    private static func ofKeys(_ notice: NodeFacts.Notice, on node: String, _ now: Double) -> Trouble? {
        switch notice.about {
        case "keys", "old keys":
            let hasOld = notice.about == "old keys"
            var trouble = Trouble(
                .tokenKeysMissing, "\(node) \(notice.subject)", hasOld ? .soon : .now,
                "\(node) cannot read the keys of tokens.")
            trouble.why =
                "\(notice.subject).auth.jwks.endpoint gives none, so "
                + (hasOld ? "tokens with newer keys are refused." : "all tokens are refused.")
            trouble.advice = "Start the issuer, or correct this address. The log of \(node) has the reason."
            return trouble
        case "gossip":
            // Strangers can cause it, too.
            var trouble = Trouble(
                .gossipKeysDiffer, notice.subject, .soon,
                "The node at \(notice.subject) has other gossip keys than \(node).")
            trouble.why = "They do not understand each other, so they form two clusters."
            trouble.advice = "Give all nodes the same cluster.gossip.keys. If no node is there, close the port to it."
            return trouble
        case "orders":
            var trouble = Trouble(.certificateEnds, "\(node) orders", .now, "\(node) orders no certificates.")
            trouble.why = "It has no \(notice.subject)."
            trouble.advice = "Set it, so that clients can use HTTPS."
            return trouble
        case "key":
            guard let end = Double(notice.detail) else { return nil }
            var trouble = Trouble(
                .tokenEnds, notice.subject, .soon, "The device key \(notice.subject) ends \(text(end, from: now)).")
            trouble.why = "New devices get no name and no token then."
            trouble.advice = "Make a new key with the command 'piko token --device' for your image or installer."
            return trouble
        default: return nil
        }
    }

    /// Agents and their services.
    private static func ofAgents(_ notice: NodeFacts.Notice) -> Trouble? {
        switch notice.about {
        case "open upstream":
            var trouble = Trouble(.accessOpen, "upstream.auth", .soon, "Agents need no token.")
            trouble.why = "Everybody who reaches the upstream port can serve any endpoint, and gets its requests."
            trouble.advice = "Set a key in upstream.auth, other than that of proxy.auth, and give each agent a token."
            return trouble
        case "ill":
            // The endpoint, what tells the agent from others on all nodes, and what a person calls it.
            let names = notice.subject.split(separator: "\n", omittingEmptySubsequences: false).map(String.init)
            guard names.count == 3 else { return nil }
            var trouble = Trouble(
                .serviceIll, "\(names[0]) \(names[1])", .soon,
                "The service of \(names[0]) behind the agent \(names[2]) is ill.")
            trouble.why = sentence(notice.detail)
            trouble.advice =
                "Look at the service and its log. Until it is well, other agents of the endpoint get its requests."
            return trouble
        case "device id":
            var trouble = Trouble(.deviceRefused, "", .now, "Devices without persistent storage are refused.")
            trouble.why = "They have no connect.device_id. The last one connected from \(notice.detail)."
            trouble.advice =
                "Set connect.device_id on each. If you cannot reach them, set upstream.allow_devices_without_id on all "
                + "nodes. Any holder of the device key who knows their hardware can then take their names."
            return trouble
        case "twins":
            var trouble = Trouble(
                .identityShared, notice.subject, .soon, "Two machines use the token of \(notice.subject).")
            trouble.why = notice.detail.isEmpty ? "" : "They connect from \(notice.detail)."
            trouble.advice = "One of them is a copy. To lock both out:"
            trouble.command = UntrustedText.revokeCommand(notice.subject)
            return trouble
        default: return nil
        }
    }
}
