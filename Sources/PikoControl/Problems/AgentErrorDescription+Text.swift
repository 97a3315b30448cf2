// SPDX-License-Identifier: MIT
// Turns the numeric errors that agents report into text and advice. Pure.

import PikoCore
import PikoEngine

extension AgentErrorDescription {
    init(_ error: AgentError, of agent: FleetAgent.StableIdentity) {
        let cause = EngineError(code: -Int32(error.number))
        let text: String =
            switch error.kind {
            case .serviceDial: "cannot connect to the service (\(cause))"
            case .sessionFailed: "the connection to the service fails before its first byte (\(cause))"
            case .sessionClosed:
                "the service closes connections before its first byte (the cause is unknown: it may be failing, or "
                    + "clients may be cancelling queries that hang, as with PostgreSQL)"
            case .sessionUnanswered: "the service accepts connections, but sends nothing"
            case .responseStalls: "the service accepts requests, but does not respond in time"
            case .sessionRejected: "the service sends a short message to new sessions and closes them"
            case .sessionStalled: "the service stops responding in open sessions, and does not close them"
            case .lookupStalls: "DNS lookups of the service's host name get no response"
            case .connectStalls: "TCP connection attempts to the service get no response (timed out)"
            case .handshakeStalls: "TLS handshakes with the service get no response (timed out)"
            case .responseMissing where error.number == 0: "the service closes the connection without a response"
            case .responseMissing: "the connection to the service fails before the response (\(cause))"
            case .responseBroken: "the service sends truncated or malformed responses"
            case .serverDial: cause.description
            case .serverStatus: "the server's address responded with status \(error.number)"
            case .proxyDial: "its outbound proxy was unreachable (\(cause))"
            case .proxyStatus where error.number == 0: "its outbound proxy did not connect to the server"
            case .proxyStatus: "its outbound proxy responded with status \(error.number)"
            case .invalidResponse: "the response to its WebSocket upgrade was invalid"
            case .tokenFile: "its token file was missing or invalid"
            }
        self.init(agent: agent, text: text, advice: error.kind == .serviceDial ? Self.advice(for: cause) : "")
    }

    private static func advice(for error: EngineError) -> String {
        if error.isExhaustion { return "Check the limit of open files of the agent and of its machine." }
        if error == .addressNotAvailable { return "Check whether the agent's machine has run out of local ports." }
        return switch error.cause {
        case .refused: "Check that the service runs, and accepts connections at the listener's address."
        case .name: "Check the service's host name, and DNS on the agent's machine."
        case .authority, .otherName: "Check the service's certificate against the listener's TLS settings."
        case .oldTLS: "Enable TLS 1.2 or later on the service."
        default: ""
        }
    }
}
