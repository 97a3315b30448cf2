// SPDX-License-Identifier: MIT
// Adds the settings that an installed service needs to reach its server, if the flags omit them: the outbound proxy and
// the CA bundle. They are written into the service's configuration, because a service does not get the shell's
// environment variables, and a later `install` may run without them. Main thread.

import PikoConfig
import PikoCore
import PikoEngine

extension InstalledService {
    /// Returns the settings that a newly installed agent inherits from the environment or from its previous
    /// installation. The settings of listeners are not included.
    func inheritedSettings(beside given: [FlagSetting], of agent: AgentConfiguration, origin: Origin) -> [FlagSetting] {
        var settings = inheritedSettings(
            beside: given, url: agent.connect.url, proxy: agent.connect.proxyURL, origin: origin)
        if writesFiles, agent.connect.deviceID.isEmpty, let deviceID {
            settings.append(FlagSetting("connect.device_id", deviceID))
        }
        return settings + inheritedMetricsAddress(beside: given)
    }

    /// Names the installed settings, such as `grace_period`, that no flag repeats. They return to their defaults.
    func printDroppedSettings(beside given: [FlagSetting]) {
        let known: [String] = given.map(\.path) + ["listeners", "connect.token", "connect.token_file"]
        for leaf in stored?.leaves ?? [] where !known.contains(leaf.path) && !leaf.path.hasPrefix("listeners.") {
            print("dropped \(UntrustedText.escaped(leaf.path, for: .terminal)) of the installed service")
        }
    }

    /// Returns the settings that the flags lack, from the environment or else from the installed file.
    /// - Parameter proxy: the outbound proxy of the flags or of the environment.
    func inheritedSettings(
        beside flags: [FlagSetting], url: ConfiguredURL, proxy: OutboundProxy?, origin: Origin = .flags
    ) -> [FlagSetting] {
        // With `--config.path`, nothing is inherited from the installed file, because the new file may omit a CA bundle
        // on purpose.
        let connect: YAMLNode? = origin == .flags ? stored?["connect"] : nil
        func flagValue(_ path: String) -> String? { flags.first { $0.path == path }?.texts.last }
        func makeInheritedSetting(_ path: String, given: String?, stored: String?, isFile: Bool = false) -> FlagSetting?
        {
            guard flagValue(path) == nil, let text = given ?? stored, !text.isEmpty else { return nil }
            if given == nil { print("kept \(path) of the installed service") }
            return FlagSetting(path, text, isFile: isFile)
        }

        var settings = [
            makeInheritedSetting("connect.proxy_url", given: proxy?.text, stored: connect?["proxy_url"]?.text)
        ]
        if url.scheme == .https {
            // An unreadable SSL_CERT_FILE is ignored, as in OpenSSL. The installed CA bundle and pin are kept only if
            // the URL is the same.
            let last = connect?["url"]?.text == flagValue("connect.url") ? connect?["tls"] : nil
            let pin: String? = flagValue("connect.tls.root_cas") == nil ? last?["pin"]?.text : nil
            settings.append(makeInheritedSetting("connect.tls.pin", given: nil, stored: pin))

            // The variable replaces the system's CAs, which a pinned connection does not use.
            let isPinned: Bool = (flagValue("connect.tls.pin") ?? pin) != nil
            let bundle = Environment["SSL_CERT_FILE"].flatMap { FileSystem.isReadable($0) && !isPinned ? $0 : nil }
            let stored: String? = last?["root_cas"]?.text
            settings.append(makeInheritedSetting("connect.tls.root_cas", given: bundle, stored: stored, isFile: true))
        }
        return settings.compactMap { $0 }
    }
}
