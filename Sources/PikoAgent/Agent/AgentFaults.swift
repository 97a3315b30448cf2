// SPDX-License-Identifier: MIT
// Counts the agent's failures for metrics: failed dials to servers and services, and protocol violations by servers.

import PikoClient
import PikoEngine
import PikoRuntime

/// Why a dial to the server failed.
enum DialFault: String, CaseIterable, Sendable {
    /// The connection failed below HTTP: refused, timed out, reset, or the name does not exist.
    case unreachable
    case tls
    /// The proxy could not be reached or did not connect to the server.
    case proxy
    /// The server rejected the token or requires one, or the token file is missing or invalid.
    case token
    /// The server answered with another error status.
    case refused
    /// The answer is not valid for a piko server.
    case malformed

    init(_ failure: DialFailure) {
        self =
            switch failure.reason {
            case .transport(let error): error.isTLS ? .tls : .unreachable
            case .proxy: .proxy
            case .token: .token
            case .refused, .unsupported: failure.status == 401 ? .token : .refused
            case .malformed, .invalidUpgrade: .malformed
            }
    }
}

/// The counters of an agent's failures. Any thread.
final class AgentFaults: Sendable {
    private let dials = Counter(
        "piko_agent_dials_failed_total", help: "Failed attempts to open a tunnel, by reason.", by: ["reason"],
        known: DialFault.allCases.map { [$0.rawValue] })
    private let services = Counter(
        "piko_agent_services_unreached_total", help: "Failed connections to the service, by endpoint.", by: ["endpoint"]
    )
    let lostAuditLines = Counter(
        "piko_agent_audit_lines_lost_total", help: "Audit log lines that could not be written.")
    /// Protocol violations by servers.
    private let tunnels = SessionFaults(
        broken: Counter(
            "piko_agent_protocol_errors_total",
            help: "Tunnels that were closed because the server violated the protocol."),
        others: Counter(
            "piko_agent_faults_total", help: "Misbehaviour of servers in tunnels, by kind.",
            by: ["kind"], known: [["unread"], ["frame"]]))

    func count(_ failure: DialFailure) { dials.increment(DialFault(failure).rawValue) }
    func count(_ fault: SessionFault) { tunnels.count(fault) }
    func countService(of endpoint: String) { services.increment(endpoint) }

    var all: [Counter] { [dials] + tunnels.all + [services, lostAuditLines] }
}
