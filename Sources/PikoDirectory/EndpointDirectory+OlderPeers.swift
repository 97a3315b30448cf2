// SPDX-License-Identifier: MIT
// Exchanges departures with nodes of release 0.3.0 and before, which repeat them in each report. It has no effect
// unless such a node is an active member. Pure.

import PikoCore

extension EndpointDirectory {
    private var olderReports: [(node: String, report: DirectoryReport)] {
        peers.reports.compactMap { peers.isActive($0) && !peers.isCurrent($0) ? ($0, $1.report) : nil }
    }

    package var hasOlderPeers: Bool { !olderReports.isEmpty }

    /// Removes the outages from a report, unless a peer needs them there.
    package func reportForPeers(_ whole: DirectoryReport) -> DirectoryReport {
        guard !hasOlderPeers else { return whole }

        var report = whole
        report.offline = nil
        report.lost = nil
        report.omitsAgents = nil
        return report
    }

    mutating func adoptDeparturesOfOlderPeers(now: WallTime) {
        for (node, report) in olderReports {
            for (endpoint, departure) in report.departures where !isServed(endpoint) {
                // Nodes before 0.3.0 treat a withdrawal as an outage, and repeat reports without their causes.
                if report.isOfOlderVersion, let known = departures[endpoint], known.cause != .unknown { continue }
                adopt(departure, of: endpoint, from: node, now: now)
            }
        }
    }
}

extension DirectoryReport {
    fileprivate var departures: [(endpoint: String, departure: AgentDeparture)] {
        var all: [(endpoint: String, departure: AgentDeparture)] = []
        for row in offline ?? [] {
            let departure = AgentDeparture(row.cause, of: FleetAgent(id: row.process, label: row.agent), at: row.since)
            for endpoint in row.endpoints { all.append((endpoint, departure)) }
        }

        for row in lost ?? [] where row.earliest != nil {
            all.append((row.endpoint, AgentDeparture(.unknown, at: row.since, earliest: row.earliest)))
        }
        return all
    }
}
