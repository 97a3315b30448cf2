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
        }
        // Trying an enrolment key would enrol a device.
        guard exists, !writesFiles, origin == .inPlace || mayChange(to: connect) else { return }

        let connected: [String] = try SystemdServiceStarter(unit).connectedEndpoints()
        guard !connected.isEmpty else { return }
        // Flags keep the other listeners, and a file replaces them.
        let wanted: [String] = agent.listeners.map(\.endpointID)
        let kept: [String] = connected.filter { wanted.contains($0) || origin == .flags && hasListener(for: $0) }
        let endpoints: [String] = Array((kept.isEmpty ? wanted : kept).prefix(Self.maxCheckedEndpoints))

        guard let obstacle = try ServerCheck.obstacle(to: endpoints, with: connect) else { return }
        throw CommandExit.failure(
            "nothing was changed, because the new settings get no tunnel from \(connect.url) for "
                + "\(UntrustedText.escaped(obstacle, for: .terminal)). "
                + "To install them anyway, first run 'systemctl stop \(unit)'")
    }

    private func mayChange(to new: AgentConnectConfiguration) -> Bool {
        let old: YAMLNode? = stored?["connect"]
        func text(_ path: String) -> String { old?.value(at: path)?.text ?? "" }
        func mayDiffer(_ path: String, _ file: String) -> Bool {
            // The installed file itself may have been overwritten since the agent read it.
            FileSystem.isSameFile(text(path), file)
                || FileSystem.contentsIfReadable(of: text(path)) != FileSystem.contentsIfReadable(of: file)
        }

        return (ConfiguredURL(text("url")) ?? AgentConnectConfiguration().url) != new.url
            || text("token") != new.token || text("tenant_id") != new.tenantID
            || OutboundProxy(text("proxy_url"))?.text != new.proxyURL?.text
            || text("tls.server_name") != new.tls.serverName || mayDiffer("token_file", new.tokenFile)
            || mayDiffer("tls.root_cas", new.tls.rootCAs) || mayDiffer("tls.cert", new.tls.cert)
    }
}
