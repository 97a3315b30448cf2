// SPDX-License-Identifier: MIT
// Keeps `install` from replacing the URL, CA bundle or token of a connected agent with ones that do not work. Its
// tunnel may be the only way to the machine. Main thread, as root.

import PikoAgent
import PikoConfig
import PikoCore
import PikoEngine

extension InstalledService {
    private static let maxCheckedEndpoints: Int = 100

    /// Throws if the agent would lose an endpoint that it has a tunnel for. Call it before anything is changed.
    /// - Parameter inherited: the settings that the service gets beside those of `agent`.
    func checkConnectionIsKept(by agent: AgentConfiguration, inherited: [FlagSetting], origin: Origin) throws {
        var connect: AgentConnectConfiguration = agent.connect
        connect.loginFile = ""  // a service has no login
        for setting in inherited {
            if setting.path == "connect.proxy_url" { connect.proxyURL = OutboundProxy(setting.texts.last ?? "") }
            if setting.path == "connect.tls.root_cas" { connect.tls.rootCAs = setting.texts.last ?? "" }
            if setting.path == "connect.tls.pin" { connect.tls.pin = KeyPins(setting.texts.last ?? "") }
        }
        guard exists, origin == .inPlace || mayChange(to: connect) else { return }

        let service: SystemdServiceStarter = SystemdServiceStarter(unit)
        let connected: [String] = try service.connectedEndpoints() ?? listeners.compactMap { $0["endpoint_id"]?.text }
        guard !connected.isEmpty else { return }
        if let name = service.dialVariable { return print("the new settings are not checked: \(unit) sets \(name)") }

        // Flags keep the other listeners, and a file replaces them.
        let wanted: [String] = agent.listeners.map(\.endpointID)
        let kept: [String] = connected.filter { wanted.contains($0) || origin == .flags && hasListener(for: $0) }
        let endpoints: [String] = Array((kept.isEmpty ? wanted : kept).prefix(Self.maxCheckedEndpoints))

        // A dial with a device's token would count as that device's own.
        let obstacle: String? =
            try unreadableFile(in: connect).map { "the user piko cannot read \($0)" }
            ?? ServerCheck.obstacle(to: endpoints, with: connect, checksToken: !writesFiles)
        guard let obstacle else { return }
        throw CommandExit.failure(
            "nothing was changed, because the new settings get no tunnel from \(connect.url): "
                + "\(UntrustedText.escaped(obstacle, for: .terminal)). "
                + "To install them anyway, first run 'systemctl stop \(unit)', but not through its own tunnel")
    }

    /// Throws if a token alone would move the service to another URL, or make it trust another key.
    func checkTokenKeepsServer<Configuration>(_ new: some ServerConnectionSettings, of loaded: Loaded<Configuration>)
        throws
    {
        func isOfToken(_ path: String) -> Bool { loaded.variables[path] == Loaded<Configuration>.tokenSource }
        func text(_ path: String) -> String { stored?.value(at: path)?.text ?? "" }
        guard exists, !FileSystem.isSameFile(file, loaded.file.path) else { return }

        if ConfiguredURL(server: text("connect.url"), usualPort: 0)?.isSame(as: new.url) == true {
            // An installed CA bundle stays in use.
            guard isOfToken("connect.tls.pin"), let pin = new.tls.pin, text("connect.tls.root_cas").isEmpty,
                KeyPins(text("connect.tls.pin"))?.includes(pin) != true
            else { return }
        } else if !isOfToken("connect.url") {
            return
        }
        let pin: String = new.tls.pin.map { " --connect.tls.pin '\($0)'" } ?? ""
        throw CommandExit.failure(
            "nothing was changed, because the token is for another server or key than \(file). To move the service, "
                + "add --connect.url \(UntrustedText.escaped(new.url.description, for: .command))\(pin)")
    }

    /// Files in /etc are not copied, so they keep their permissions.
    private func unreadableFile(in connect: AgentConnectConfiguration) -> String? {
        let user: String? = SystemCommand.runCapturingOutput(["systemctl", "show", "-p", "User", "--value", unit])
        let groups: String? = SystemCommand.runCapturingOutput([
            "systemctl", "show", "-p", "Group", "-p", "SupplementaryGroups", "--value", unit,
        ])
        // runuser lacks the groups of a drop-in.
        guard user == "piko\n", ["", "piko"].contains(groups?.trimmed ?? "") else { return nil }
        return [connect.tokenFile, connect.tls.rootCAs, connect.tls.cert, connect.tls.key].first { path in
            let words: [String] = ["runuser", "-u", "piko", "--", "sh", "-c", #"test -r "$0" || echo no"#, path]
            return path.hasPrefix("/etc/") && SystemCommand.runCapturingOutput(words) == "no\n"
        }
    }

    private func mayChange(to new: AgentConnectConfiguration) -> Bool {
        let old: YAMLNode? = stored?["connect"]
        func text(_ path: String) -> String { old?.value(at: path)?.text ?? "" }
        func mayDiffer(_ path: String, _ file: String) -> Bool {
            // Such a file is used in place, and may have been overwritten since the agent read it.
            file.hasPrefix("/etc/")
                || FileSystem.contentsIfReadable(of: text(path)) != FileSystem.contentsIfReadable(of: file)
        }

        return (ConfiguredURL(text("url")) ?? AgentConnectConfiguration().url) != new.url
            || text("token") != new.token || text("tenant_id") != new.tenantID
            || OutboundProxy(text("proxy_url"))?.text != new.proxyURL?.text
            || KeyPins(text("tls.pin")) != new.tls.pin
            || text("tls.server_name") != new.tls.serverName || mayDiffer("token_file", new.tokenFile)
            || mayDiffer("tls.root_cas", new.tls.rootCAs) || mayDiffer("tls.cert", new.tls.cert)
            || !text("tls.insecure_skip_verify").isEmpty && !new.tls.insecureSkipVerify || old?["headers"] != nil
    }
}
