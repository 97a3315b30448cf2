// SPDX-License-Identifier: MIT
// PIKO_CONNECT_URL, PIKO_CONNECT_TOKEN and PIKO_CONNECT_TOKEN_FILE, for containers and other platforms that are
// configured with environment variables, and the other defaults of `connect`. Main thread.

import PikoClient
import PikoConfig
import PikoCore
import PikoEngine

private struct ConnectVariable {
    let name: String
    let path: String
    let text: String

    /// nil if the variable is unset or empty.
    init?(_ name: String, path: String) {
        guard let text = Environment[name]?.trimmed, !text.isEmpty else { return nil }
        self.name = name
        self.path = path
        self.text = text
    }
}

extension Loaded {
    /// How messages name the URL and the pin that a token has set.
    static var tokenSource: String { "the token" }

    /// Fills in what the flags and the file leave open: from the variables, then the user's login, then the token.
    /// - Parameter isInstall: the result is for a service, which has no login.
    mutating func completeConnection(
        for part: WritableKeyPath<Configuration, some ServerConnectionSettings>,
        keys: [ConfigurationKey<Configuration>], isInstall: Bool = false
    ) throws {
        try applyConnectVariables(for: part, keys: keys, isInstall: isInstall)
        applySavedLoginIfNoToken(for: part)
        let connect = configuration[keyPath: part]
        if isInstall, !connect.loginFile.isEmpty, UnverifiedToken(of: connect).isJWT {
            throw CommandExit.failure("--connect.token-file: expected a file; a service cannot use a saved token")
        }
        applyServerOfToken(for: part)
    }

    /// Uses the URL and the pin in the token. They join `settings`, so `install` stores them.
    private mutating func applyServerOfToken(for part: WritableKeyPath<Configuration, some ServerConnectionSettings>) {
        let old = configuration[keyPath: part]
        guard let server = UnverifiedToken(of: old).server else { return }
        let hasURL: Bool = setsURL(part) || !old.loginFile.isEmpty
        configuration[keyPath: part].adopt(server, hasURL: hasURL)

        var taken: [FlagSetting] = hasURL ? [] : [FlagSetting("connect.url", server.url.description)]
        if configuration[keyPath: part].tls.pin != old.tls.pin {
            taken.append(FlagSetting("connect.tls.pin", server.pin.description))
        }
        settings += taken
        for setting in taken { variables[setting.path] = Self.tokenSource }
    }

    /// The values join `settings`, too.
    private mutating func applyConnectVariables(
        for part: WritableKeyPath<Configuration, some ServerConnectionSettings>,
        keys: [ConfigurationKey<Configuration>], isInstall: Bool
    ) throws {
        let connect = configuration[keyPath: part]
        let token: ConnectVariable? =
            ConnectVariable("PIKO_CONNECT_TOKEN", path: "connect.token")
            ?? ConnectVariable("PIKO_CONNECT_TOKEN_FILE", path: "connect.token_file")
        // The file or a flag may have taken its token from the variable.
        let isUnused: Bool = !file.expandEnv && token?.text != connect.token && token?.text != connect.tokenFile
        if let url = ConnectVariable("PIKO_CONNECT_URL", path: "connect.url") {
            if setsURL(part) {
                // The token belongs to the variable's server, and no other server may get it.
                var other = self
                guard (try? other.apply(url, keys: keys)) != nil, other.configuration[keyPath: part].url == connect.url
                else {
                    guard let token, isUnused else { return }
                    ignoredToken = "\(token.name) is ignored, because \(url.name) names another server"
                    return
                }
            } else {
                try apply(url, keys: keys)
            }
        }

        guard let token else { return }
        guard connect.token.isEmpty, connect.tokenFile.isEmpty else {
            let setting: String = names[connect.token.isEmpty ? "connect.token_file" : "connect.token"]
            if isUnused { ignoredToken = "\(token.name) is ignored, because \(setting) is set" }
            return
        }

        if token.path == "connect.token_file", !isInstall {
            // The configuration file may have read it as an optional secret.
            let bytes: [UInt8]? = FileSystem.contentsIfReadable(of: token.text)
            if file.expandEnv, let bytes, String(decoding: bytes, as: UTF8.self).trimmed.isEmpty { return }

            // The token may name its server, and a login for another one must not replace it.
            var withToken = self
            try withToken.apply(token, keys: keys)
            withToken.applyServerOfToken(for: part)
            var other = self
            other.settings = withToken.settings
            other.configuration[keyPath: part].url = withToken.configuration[keyPath: part].url
            other.applySavedLoginIfNoToken(for: part)
            guard other.configuration[keyPath: part].loginFile.isEmpty else {
                ignoredToken = "\(token.name) is ignored, because 'piko login' has saved a login for this server"
                return
            }
        }
        try apply(token, keys: keys)
    }

    private mutating func apply(_ variable: ConnectVariable, keys: [ConfigurationKey<Configuration>]) throws {
        try FlagReader(keys).apply(variable.text, ofVariable: variable.name, at: variable.path, to: &configuration)
        settings.append(FlagSetting(variable.path, variable.text))
        variables[variable.path] = variable.name
    }
}
