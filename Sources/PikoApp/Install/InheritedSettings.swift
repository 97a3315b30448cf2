// SPDX-License-Identifier: MIT
// Adds the settings that an installed service needs to reach its server, if the flags omit them: the outbound proxy and
// the trust. They are written into the service's configuration, because a service does not get the shell's
// environment variables, and a later `install` may run without them. Main thread.

import PikoClient
import PikoConfig
import PikoCore
import PikoEngine
import PikoRuntime

extension InstalledService {
    /// Returns the settings that a newly installed agent inherits from the environment or from its previous
    /// installation. The settings of listeners are not included.
    func inheritedSettings(beside given: [FlagSetting], of agent: AgentConfiguration, origin: Origin) throws
        -> [FlagSetting]
    {
        var settings = try inheritedSettings(beside: given, connect: agent.connect, origin: origin)
        if writesFiles, agent.connect.deviceID.isEmpty, !isUnset("connect.device_id"), let deviceID {
            settings.append(FlagSetting("connect.device_id", deviceID))
        }
        return origin == .flags ? settings : settings + inheritedMetricsAddress(beside: given)
    }

    /// Returns the outbound proxy if the flags lack one, from the environment or else from the installed file.
    /// - Parameter connect: with the outbound proxy of the flags or of the environment.
    /// - Throws: if the installed proxy would get a token in clear.
    func inheritedSettings(beside flags: [FlagSetting], connect: some ServerConnectionSettings, origin: Origin = .flags)
        throws -> [FlagSetting]
    {
        let proxy: OutboundProxy? = connect.proxyURL
        let path: String = "connect.proxy_url"
        let installed: String = origin == .flags ? storedText(at: path) : ""
        guard !flags.contains(where: { $0.path == path }), proxy != nil || !installed.isEmpty else { return [] }
        if proxy == nil {
            var kept = connect
            kept.proxyURL = OutboundProxy(installed)
            try kept.checkSafety(on: .current)
            print("kept \(path) of the installed service")
        }
        return [FlagSetting(path, proxy?.text ?? installed)]
    }

    /// Empty if the setting is missing, or if `--unset` drops it.
    func storedText(at path: String) -> String { isUnset(path) ? "" : stored?.value(at: path)?.text ?? "" }

    /// The URL that the installed service dials.
    var storedURL: ConfiguredURL {
        let usual: ConfiguredURL = ConnectSources(port: role == "agent" ? .upstream : .proxy).choose().url
        return ConfiguredURL(server: stored?.value(at: "connect.url")?.text ?? "", usualPort: usual.port) ?? usual
    }

    /// Chooses the trust again, now that the installed service is known, and adds it to the settings.
    /// - Throws: if the token alone would move the service to another URL, or make it trust another key.
    func completeTrust<Configuration>(
        of loaded: inout Loaded<Configuration>, at part: WritableKeyPath<Configuration, some ServerConnectionSettings>
    ) throws {
        guard var (sources, choice) = loaded.connection else { return }
        let hasNoOwnTrust: Bool = choice.trustSource == .default
        let tokenPin: KeyPins? = choice.trustSource == .token ? choice.trust.pin : nil
        let dropsPin: Bool = loaded.dropsSavedPin || isUnset("connect.tls.pin")
        let saved: ServerTrust = ServerTrust(
            pin: dropsPin ? nil : KeyPins(storedText(at: "connect.tls.pin")),
            rootCAs: storedText(at: "connect.tls.root_cas"))

        if exists, !FileSystem.isSameFile(file, loaded.file.path) {
            let url: ConfiguredURL = storedURL
            // A file may omit a CA bundle on purpose, so it inherits only the further pins beside its token's.
            let inherited: ServerTrust = ServerTrust(pin: choice.trustSource == .token ? saved.pin : nil)
            sources.replaced = (url, loaded.file.path.isEmpty ? saved : inherited)
            choice = sources.choose()

            let isNewKey: Bool =
                choice.trustSource == .token && !dropsPin && (saved.pin != nil || saved.rootCAs.isEmpty)
            if url.isSame(as: choice.url) ? isNewKey : choice.urlSource == .token {
                let keep: String = " To keep the installed one, pass \(Self.flags(for: url, pin: saved.pin))."
                throw CommandExit.failure(
                    "nothing was changed, because the token is for another server or key than \(file)."
                        + "\(saved.pin == nil && url.isSame(as: choice.url) ? "" : keep) To move the service, "
                        + "add \(Self.flags(for: choice.url, pin: choice.trust.pin))")
            }

            // A saved CA bundle may still trust a leaked key, so a token for a new key adds its pin.
            let tokenFile: String = loaded.configuration[keyPath: part].tokenFile
            if let tokenPin, !dropsPin, mayBeNewKey(tokenPin, in: tokenFile, savedPin: saved.pin) {
                choice.trust.pin = tokenPin
            }
        }

        // The variable replaces the system's CAs, which a pinned connection does not use. As in OpenSSL, an unreadable
        // file is ignored.
        let bundle: String? = Environment["SSL_CERT_FILE"]
        if hasNoOwnTrust, choice.trust.pin == nil, let bundle, FileSystem.isReadable(bundle) {
            choice.trust.rootCAs = bundle
            choice.trustSource = .variable
        }
        guard choice.trustSource != .user, choice.url.scheme == .https else { return }

        loaded.configuration[keyPath: part].apply(choice)
        loaded.connection = (sources, choice)
        let settings: [FlagSetting] = [
            FlagSetting("connect.tls.pin", choice.trust.pin?.description ?? ""),
            FlagSetting("connect.tls.root_cas", choice.trust.rootCAs, isFile: true),
        ]
        for setting in settings where setting.texts != [""] {
            if choice.trustSource == .replaced, setting.texts == [storedText(at: setting.path)] {
                print("kept \(setting.path) of the installed service")
            }
            loaded.settings.append(setting)
        }
    }

    private func mayBeNewKey(_ pin: KeyPins, in tokenFile: String, savedPin: KeyPins?) -> Bool {
        if let savedPin { return !savedPin.includes(pin) }

        // The new token may have overwritten the previous one.
        let storedFile: String = storedText(at: "connect.token_file")
        if FileSystem.isSameFile(storedFile, tokenFile) { return true }

        let token: String? = try? TokenFile.read(storedFile, otherwise: storedText(at: "connect.token"))
        return UnverifiedToken(token ?? "").server?.pin.includes(pin) == false
    }

    private static func flags(for url: ConfiguredURL, pin: KeyPins?) -> String {
        "--connect.url \(UntrustedText.escaped(url.description, for: .command))"
            + (pin.map { " --connect.tls.pin '\($0)'" } ?? "")
    }
}
