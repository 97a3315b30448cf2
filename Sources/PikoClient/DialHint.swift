// SPDX-License-Identifier: MIT
// Says what a user can do about a failed connection to a server, for the log. Pure.

import PikoCore
import PikoEngine

/// The port of a server that a program connects to.
public enum ServerPort: Sendable {
    /// The port for agents.
    case upstream
    /// The port for clients, such as forwards.
    case proxy

    fileprivate var text: String {
        switch self {
        case .upstream: "the server's upstream port, by default 8001"
        case .proxy: "the server's proxy port, by default 8000"
        }
    }
}

extension DialFailure {
    /// What the user can do. nil if the error already says it, or if the next attempt may succeed without a change.
    /// - Parameters:
    ///   - url: the configured URL of the server.
    ///   - port: the port that the URL should lead to.
    ///   - names: how the user names the settings.
    public func hint(_ url: ConfiguredURL, _ port: ServerPort, _ names: SettingNames) -> String? {
        DialHint(url: url, port: port, names: names).text(self)
    }
}

private struct DialHint {
    let url: ConfiguredURL
    let port: ServerPort
    let names: SettingNames

    private var connectURL: String { names["connect.url"] }
    /// A login goes to other machines with TLS only.
    private var sendsNoLogin: Bool { port == .upstream && url.scheme == .http && !url.isOnThisMachine }
    private var wrongPort: String { "\(connectURL) must point to \(port.text)" }

    func text(_ failure: DialFailure) -> String? {
        switch failure {
        case .transport(let error): text(error)
        case .proxy(_, let failure): text(failure)
        case .refused(let status, let text): self.text(status, text)
        case .malformed: "\(url.hostPort) is not a piko server: \(wrongPort)"
        case .unsupported: "upgrade the server, or leave \(names["allow"]) out"
        case .token: nil
        }
    }

    private func text(_ error: EngineError) -> String? {
        switch error.cause {
        case .name: "correct the host \(url.host) in \(connectURL), or check the DNS of this machine"
        case .refused: "start the server, or correct \(connectURL): it must point to \(port.text)"
        case .unreachable: "check \(connectURL), the server, and firewalls on the path to \(url.hostPort)"
        case .notTLS: "write http:// instead of https:// in \(connectURL), or give the server's port a certificate"
        case .authority:
            "set \(names["connect.tls.root_cas"]) to the CA bundle that verifies the server's certificate"
        case .otherName: "use a name in \(connectURL) that the server's certificate contains"
        case .date: "renew the server's certificate, or correct the clock of this machine"
        case .clientCertificate: "set \(names["connect.tls.cert"]) and \(names["connect.tls.key"])"
        case .other: error == .truncated ? wrongPort : nil
        }
    }

    private func text(_ status: Int, _ text: String) -> String? {
        if text == "\(ErrorResponse.speaksTLS)" { return "write https:// instead of http:// in \(connectURL)" }
        if text.hasPrefix("login required") {
            let login = "run 'piko login\(port == .proxy ? " \(url)" : "")'"
            let isForPeople = text.hasSuffix("\(AccessRefusal.peopleOnly)")
            return "\(login), \(isForPeople ? "and set no token" : "or set \(names["connect.token_file"])")"
        }
        if status == 401 { return self.text(TokenFault(text: text)) }
        switch ProxyError.kind(text: text) {
        case .noUpstreams: return "start an agent for this endpoint, or correct its name"
        case .unreachable: return "the agent cannot connect to its service: start the service"
        case .notUDP: return "start 'piko agent udp' for this endpoint"
        case .onlyUDP: return "use 'piko forward udp'"
        case .notTCP: return "start 'piko agent tcp' for this endpoint, or use HTTP"
        case .refusedByPolicy: return "ask the owner of this endpoint's agent"
        case .disabled: return "ask the owner of the agent to run 'piko agent enable'"
        case .notListed: return "correct the target, or ask the owner of the agent to add it"
        case .onlyNetwork: return "use 'piko forward --to HOST:PORT' or 'piko forward proxy'"
        case .notNetwork: return "leave --to out, or start 'piko agent network' for this endpoint"
        case .anonymous: return "ask the operator of the server to set proxy.auth, or a rule in access"
        case .unknownHost: return "use a host name in \(connectURL) that proxy.domains of the server contains"
        default: break
        }
        switch status {
        case 504 where port == .proxy: return "the agent or its service does not respond: check both"
        case 400, 404, 405, 426: return wrongPort
        default: return nil
        }
    }

    private func text(_ fault: TokenFault?) -> String {
        switch fault {
        case .missing:
            "set \(names["connect.token_file"]) or \(names["connect.token"])"
                + (sendsNoLogin ? "; 'piko login' works if this port has a certificate" : "")
        case .expired: "get a new token, for example with 'piko token'"
        case .notPermitted:
            "use a token whose piko.endpoints contain this endpoint; the endpoints of a tenant are reserved for it"
        case .revoked: "ask the operator of the server: 'piko server revoke' has revoked this token"
        case .unknownTenant: "set \(names["connect.tenant_id"]), or ask the operator to add the tenant of the token"
        case .removedTenant: "get a new token: this one stays invalid even if its tenant is added again"
        default: "check that the token was signed with the key of this port"
        }
    }

    private func text(_ failure: ProxyFailure) -> String? {
        let proxyURL = names["connect.proxy_url"]
        return switch failure {
        case .refused(407, _), .credentials: "write them into \(proxyURL): http://USER:PASSWORD@HOST:PORT"
        case .refused(403, _): "ask the operator of the proxy to allow CONNECT to \(url.hostPort)"
        case .refused(405, _), .refused(501, _), .malformed:
            "this is not a proxy: correct \(proxyURL), or HTTPS_PROXY, HTTP_PROXY and ALL_PROXY"
        case .unreachable: "start the proxy, or correct \(proxyURL), HTTPS_PROXY, HTTP_PROXY or ALL_PROXY"
        case .refused, .notConnected: "check that the proxy can connect to \(url.hostPort)"
        }
    }
}
