// SPDX-License-Identifier: MIT
// How an agent counts failed dials and errors of servers, by reason. Values only.

import PikoClient
import PikoCore
import PikoEngine
import Testing

@testable import PikoAgent
@testable import PikoRuntime

struct AgentFaultsTests {
    @Test("agent: every kind of dial failure has a reason, and so have protocol errors of the server")
    func reasons() {
        let failures: [(DialFailure, String)] = [
            (.transport(.timeout), "unreachable"), (.transport(.notTLS), "tls"),
            (.proxy("p:1", .refused(status: 407, reason: "")), "proxy"),
            (.proxy("p:1", .unreachable(.timeout)), "proxy"), (.token("expected a file"), "token"),
            (.refused(Refusal(status: 401, body: [])), "token"),
            (.refused(Refusal(status: 503, body: [])), "refused"), (.malformed("no HTTP"), "malformed"),
        ]
        let faults = AgentFaults()
        for (failure, reason) in failures {
            #expect(DialFault(failure).rawValue == reason)
            faults.count(failure)
        }
        faults.countService(of: "web")
        for error in [EngineError.protocolViolation, .limit, .limit, .reset, .closed] {
            if let fault = SessionFault(endedBy: error) { faults.count(fault) }
        }
        var page = PrometheusText()
        page.add(faults.all)
        #expect(page.text.contains("piko_agent_dials_failed_total{reason=\"proxy\"} 2\n"))
        #expect(page.text.contains("piko_agent_dials_failed_total{reason=\"tls\"} 1\n"))
        #expect(page.text.contains("piko_agent_protocol_errors_total 1\n"))
        #expect(page.text.contains("piko_agent_faults_total{kind=\"unread\"} 2\n"))
        #expect(page.text.contains("piko_agent_faults_total{kind=\"frame\"} 0\n"))
        #expect(page.text.contains("piko_agent_services_unreached_total{endpoint=\"web\"} 1\n"))
    }
}
