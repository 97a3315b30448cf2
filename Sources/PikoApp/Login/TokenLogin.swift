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
    static func run(_ configuration: ForwardConfiguration, url: ConfiguredURL?, dropsPin: Bool) throws -> String {
        var forward: ForwardConfiguration = configuration
        forward.connect.token = try TokenFile.read(forward.connect.tokenFile, otherwise: "")
        forward.connect.tokenFile = ""
        let token: UnverifiedToken = UnverifiedToken(forward.connect.token)
        guard token.intendedPort != .admin, !token.isEnrolmentKey else {
            throw CommandExit.failure("--connect.token-file: expected a token of a client or of a single agent")
        }
        guard let url = url ?? token.server?.url else {
            let last: String = SavedLogin.all.first.map { ". Your last login was at \($0.url)" } ?? ""
            throw CommandExit.failure("missing argument: URL; the token does not name its server, or is cut off\(last)")
        }

        // A pin that only the previous token had ends with it, if a CA vouches for the server.
        if token.server == nil, let last = SavedLogin.all.first(where: { $0.url.isSame(as: url) }), last.pin != nil,
            last.pin == UnverifiedToken(last.login).server?.pin
        {
            let unpinned: ServerChoice = LoginCommand.sources(for: forward.connect, at: url, dropsPin: true).choose()
            if let text = try? save(token, with: forward, unpinned) { return text }
        }

        var sources: ConnectSources = LoginCommand.sources(for: forward.connect, at: url, dropsPin: dropsPin)
        let saved: ServerChoice = sources.choose()
        sources.replaced = nil
        let own: ServerChoice = sources.choose()
        guard own.trustSource == .token, saved.trust.pin == nil else { return try save(token, with: forward, saved) }

        // The token's pin comes before a saved CA bundle, so that the login can follow a new key. The bundle may be
        // that of a proxy that inspects TLS, but also trust a leaked key, so only a token for the same key falls back.
        do {
            return try save(token, with: forward, own)
        } catch {
            guard SavedLogin.all.contains(where: { $0.pin == nil && UnverifiedToken($0.login).server == token.server }),
                let text = try? save(token, with: forward, saved)
            else { throw error }
            return text
        }
    }

    /// Tries the token, and saves it if it works.
    private static func save(_ token: UnverifiedToken, with configuration: ForwardConfiguration, _ choice: ServerChoice)
        throws -> String
    {
        var forward: ForwardConfiguration = configuration
        forward.connect.apply(choice)
        try forward.check()
        try forward.connect.resolveRoute(isLogin: true)
        let path: String = try LoginCommand.prepareFile()

        let connect: ForwardConnectConfiguration = forward.connect
        let isForAgent: Bool = token.intendedPort == .upstream
        var names: SettingNameFormatter = SettingNameFormatter(hasFile: false, variables: ["connect.url": "URL"])
        names.choice = choice
        let title: String =
            try isForAgent
            ? tryAgent(token, with: connect, names: names) : ForwardListCommand.fetch(connect, names: names).title

        var login: SavedLogin = SavedLogin(url: choice.url, agents: choice.url, login: connect.token)
        login.port = isForAgent ? .upstream : .proxy
        let use: String = isForAgent ? "'piko agent'. 'piko forward' needs a client's token" : "'piko forward'"
        do {
            return "\(title)\nSaved the token for \(use).\(try LoginCommand.save(login, trust: choice.trust, to: path))"
        } catch let error as HTTPClientError {
            throw CommandExit.failure(error.reason)
        }
    }

    private static func tryAgent(
        _ token: UnverifiedToken, with connect: ForwardConnectConfiguration, names: SettingNameFormatter
    ) throws -> String {
        var agent: AgentConnectConfiguration = AgentConnectConfiguration()
        agent.url = connect.url
        agent.token = connect.token
        agent.headers = connect.headers
        agent.proxyURL = connect.proxyURL
        agent.tls = connect.tls

        let endpoint: String = (token.endpoints?.first ?? "*").replacing("*", with: EndpointName.random())
        let obstacle: String? = try ServerCheck.obstacle(
            to: [endpoint], with: agent, names: names, checksToken: true, needsProof: true)
        if let obstacle {
            throw CommandExit.failure("\(connect.url): \(UntrustedText.escaped(obstacle, for: .terminal))")
        }
        let expiry: String = token.expiry.map { "expires at \(ISO8601.format($0))" } ?? "does not expire"
        return "You are \(token.subject ?? "an agent without a name") at \(connect.url). Your token \(expiry)."
    }
}
