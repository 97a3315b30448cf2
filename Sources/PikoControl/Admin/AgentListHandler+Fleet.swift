// SPDX-License-Identifier: MIT
// `/status/fleet`: one row for each agent. `FleetShare` explains how nodes divide a page. Control loop only.

import PikoCluster
import PikoCore
import PikoDirectory
import PikoEngine
import PikoRuntime

extension AgentListHandler {
    func listClusterAgents(
        for request: AdminRequest, query: FleetQuery, completion answer: @escaping (HTTPResponse) -> Void
    ) {
        if query.isDivisible, arePeersCurrent {
            return collectShares(for: request, query: query, silent: [], completion: answer)
        }
        collectAgentsFromAllNodes(query.selection, for: request) { [node] parts, silent in
            builder.run({ Self.makeResponse(of: parts, silent: silent, query: query, on: node) }, then: answer)
        }
    }

    func respondWithShare(_ fields: QueryFields, completion answer: @escaping (HTTPResponse) -> Void) throws {
        let query = try FleetQuery(fields)
        guard query.isDivisible else { return answer(.error(400, message: "expected the parameters of a page")) }

        let silent = (fields["silent"] ?? "").split(separator: "\n").map(String.init)
        makeLocalShare(of: query, serverVersion: fields["version"] ?? "", silent: silent) { share in
            builder.run({ .json(share.json) }, then: answer)
        }
    }

    /// If a peer does not respond, the others are asked again, so that they count the agents that they share with it.
    private func collectShares(
        for request: AdminRequest, query: FleetQuery, silent: [String],
        completion answer: @escaping (HTTPResponse) -> Void
    ) {
        var fields: QueryFields = ["version": PikoVersion.text, "silent": silent.joined(separator: "\n")]
        fields.copy(["search", "after", "limit", "state", "sort"], from: request.query)

        forwards.ask(node.otherNodes.filter { !silent.contains($0.id) }, for: request) { _ in
            fields.appended(to: "/status/upstream/fleet/share")
        } completion: { replies in
            let failed = replies.filter { $0.answer.status != 200 }.map(\.node)
            guard failed.isEmpty else {
                return collectShares(for: request, query: query, silent: silent + failed, completion: answer)
            }
            makeLocalShare(of: query, serverVersion: PikoVersion.text, silent: silent) { [node] own in
                builder.run({ Self.merge(own, with: replies, silent: silent, query: query, on: node) }, then: answer)
            }
        }
    }

    private func makeLocalShare(
        of query: FleetQuery, serverVersion version: String, silent: [String],
        completion: @escaping (FleetShare) -> Void
    ) {
        builder.run { [node] () -> FleetShare in
            let directory = node.directory.snapshot
            let sharesTable = !node.cluster.proofs.acceptsUnsealed
            var share = directory.makeFleetShare(for: query, serverVersion: version, silent: silent)
            share.uncounted += directory.local.disconnected(matching: FleetFilter()).filter {
                !directory.isConnected($0) && !(sharesTable && node.storedAgents.hasRows(of: $0))
            }
            return share
        } then: {
            addMeasurements(to: $0, completion: completion)
        }
    }

    /// Adds traffic and round trips, which only the worker loops know, and the agents whose tunnels are silent.
    private func addMeasurements(to share: FleetShare, completion: @escaping (FleetShare) -> Void) {
        var endpoints = Set(node.directory.read { $0.local.endpointsWithSilentTunnels })
        for agent in share.candidates + share.uncounted where agent.isOnline { endpoints.formUnion(agent.endpoints) }

        TunnelScan.start(from: node.loops, to: loop, endpoints: endpoints) { [id = node.id] in
            $0.map { $0.makeFleetAgent(onNode: id) }
        } completion: { [node] batches in
            builder.run(
                { () -> FleetShare in
                    let measured = FleetTable.mergedByAgentID(batches.joined())
                    let online = Dictionary(uniqueKeysWithValues: measured.filter(\.isOnline).map { ($0.id, $0) })

                    var share = share
                    share.candidates = FleetTable.mergedByAgentID(share.candidates).map { online[$0.id] ?? $0 }
                    share.uncounted = FleetTable.mergedByAgentID(share.uncounted).map { online[$0.id] ?? $0 }
                    share.uncounted += measured.filter { part in
                        !part.isOnline && !node.directory.read { $0.isConnected(part) }
                    }
                    return share
                }, then: completion)
        }
    }

    private static func merge(
        _ own: FleetShare, with replies: [PeerReply], silent: [String], query: FleetQuery, on node: ServerNode
    ) -> HTTPResponse {
        var sum = own
        var silent = silent
        for reply in replies {
            guard let share = JSONValue(parsing: reply.answer.body).flatMap({ FleetShare($0) }) else {
                silent.append(reply.node)
                continue
            }
            sum.counts.add(share.counts)
            sum.candidates += share.candidates
            sum.uncounted += share.uncounted
        }

        var parts = sum.candidates + sum.uncounted
        parts += node.storedAgents.offlineAgents(in: node.directory.snapshot)
        parts.removeAll { !$0.isOnline && node.tenants.wasRemoved($0.tenant, after: $0.since) }
        return makeResponse(of: parts, shares: sum, silent: silent, query: query, on: node)
    }

    private static func makeResponse(
        of parts: [FleetAgent], shares: FleetShare? = nil, silent: [String], query: FleetQuery, on node: ServerNode
    ) -> HTTPResponse {
        let fields = FleetTable(parts).jsonFieldsOfPage(
            for: query, serverVersion: PikoVersion.text,
            shares: (shares?.counts ?? FleetCounts(), Set(shares?.candidates.map(\.id) ?? [])),
            status: node.directory.status(of:), protocols: EndpointExposureSnapshot(node).protocols(of:))
        return .json(.object(fields + [("silent", .list(silent.map { .text($0) }))]))
    }
}

extension QueryFields {
    mutating func copy(_ names: [String], from other: QueryFields) {
        for name in names {
            if let value = other[name] { append(name: name, value: value) }
        }
    }
}
