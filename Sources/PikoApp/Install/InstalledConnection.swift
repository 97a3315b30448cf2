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
    func checkConnectionIsKept(
        by agent: AgentConfiguration, names: SettingNameFormatter, inherited: [FlagSetting], origin: Origin
    ) throws {
        var connect: AgentConnectConfiguration = agent.connect
        for setting in inherited where setting.path == "connect.proxy_url" {
            connect.proxyURL = OutboundProxy(setting.texts.last ?? "")
        }
        guard exists, origin == .inPlace || mayChange(to: connect) else { return }

        let service: SystemdServiceStarter = SystemdServiceStarter(unit)
        let connected: [String] = try service.connectedEndpoints() ?? listeners.compactMap { $0["endpoint_id"]?.text }
        guard !connected.isEmpty else { return }
        if let name = service.dialVariable { return print("the new settings are not checked: \(unit) sets \(name)") }

        // Flags keep the other listeners, and a file replaces them.
        let wanted: [String] = agent.listeners.map(\.endpointID)
        let kept: [String] = connected.filter(Set(wanted).union(origin == .flags ? self.endpoints : []).contains)
        let endpoints: [String] = Array((kept.isEmpty ? wanted : kept).prefix(Self.maxCheckedEndpoints))

        // A dial with a device's token would count as that device's own.
        let obstacle: String? =
            try unreadableFile(in: connect).map { "the user piko cannot read \($0)" }
            ?? ServerCheck.obstacle(to: endpoints, with: connect, names: names, checksToken: !writesFiles)
        guard let obstacle else { return }
        throw CommandExit.failure(
            "nothing was changed, because the new settings get no tunnel from \(connect.url): "
                + "\(UntrustedText.escaped(obstacle, for: .terminal)). "
                + "To install them anyway, first run 'systemctl stop \(unit)', but not through its own tunnel")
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

        return !new.url.isSame(as: ConfiguredURL(text("url")) ?? AgentConnectConfiguration().url)
            || text("token") != new.token || text("tenant_id") != new.tenantID
            || OutboundProxy(text("proxy_url"))?.text != new.proxyURL?.text
            || KeyPins(text("tls.pin")) != new.tls.pin
            || text("tls.server_name") != new.tls.serverName || mayDiffer("token_file", new.tokenFile)
            || mayDiffer("tls.root_cas", new.tls.rootCAs) || mayDiffer("tls.cert", new.tls.cert)
            || !text("tls.insecure_skip_verify").isEmpty && !new.tls.insecureSkipVerify || old?["headers"] != nil
    }
}
