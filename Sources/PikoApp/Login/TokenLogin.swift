// SPDX-License-Identifier: MIT
// `piko login --connect.token-file`: tries a token, and saves it as a login. Main thread; it blocks until the server
// has responded.

import PikoAgent
import PikoClient
import PikoCore
import PikoRuntime

enum TokenLogin {
    /// Returns the message for the user.
    /// - Parameter url: nil for the token's own. The last login's server is no default: it may be another company's.
    static func run(_ configuration: ForwardConfiguration, url: ConfiguredURL?) throws -> String {
        var forward: ForwardConfiguration = configuration
        forward.connect.token = try TokenFile.read(forward.connect.tokenFile, otherwise: "")
        forward.connect.tokenFile = ""
        let token: UnverifiedToken = UnverifiedToken(forward.connect.token)
        guard token.intendedPort != .admin, !token.isEnrolmentKey else {
            throw CommandExit.failure("--connect.token-file: expected a token of a client or of a single agent")
        }
        guard let url = url ?? token.server?.url else {
            throw CommandExit.failure("missing argument: URL; the token does not name its server, or is cut off")
        }

        forward.connect.url = url
        if let server = token.server { forward.connect.adopt(server, hasURL: true) }
        forward.connect.tls.trustCA(ofLoginAt: url)
        try forward.check()
        try forward.takeProxy(from: .process)
        let path: String = try LoginCommand.prepareFile()

        let connect: ForwardConnectConfiguration = forward.connect
        let isForAgent: Bool = token.intendedPort == .upstream
        let names: SettingNameFormatter = SettingNameFormatter(hasFile: false, variables: ["connect.url": "URL"])
        let title: String =
            try isForAgent ? tryAgent(token, with: connect) : ForwardListCommand.fetch(connect, names: names).title

        var login: SavedLogin = SavedLogin(url: url, agents: url, login: connect.token)
        login.port = isForAgent ? .upstream : .proxy
        do {
            try LoginCommand.save(login, pin: connect.tls.pin, bundle: configuration.connect.tls.rootCAs, to: path)
        } catch let error as HTTPClientError {
            throw CommandExit.failure(error.reason)
        }
        let use: String = isForAgent ? "'piko agent'. 'piko forward' needs a client's token" : "'piko forward'"
        return "\(title)\nSaved the token for \(use)."
    }

    private static func tryAgent(_ token: UnverifiedToken, with connect: ForwardConnectConfiguration) throws -> String {
        var agent: AgentConnectConfiguration = AgentConnectConfiguration()
        agent.url = connect.url
        agent.token = connect.token
        agent.headers = connect.headers
        agent.proxyURL = connect.proxyURL
        agent.tls = connect.tls

        let endpoint: String = (token.endpoints?.first ?? "*").replacing("*", with: EndpointName.random())
        if let obstacle = try ServerCheck.obstacle(to: [endpoint], with: agent, checksToken: true, needsProof: true) {
            throw CommandExit.failure("\(connect.url): \(UntrustedText.escaped(obstacle, for: .terminal))")
        }
        let expiry: String = token.expiry.map { "expires at \(ISO8601.format($0))" } ?? "does not expire"
        return "You are \(token.subject ?? "an agent without a name") at \(connect.url). Your token \(expiry)."
    }
}
