// SPDX-License-Identifier: MIT
// Checks before startup that the files named in a configuration exist and are valid: certificates, tokens and key sets.
// A reload checks only newly named token and key set files before it takes effect. It does not check certificates or
// files that were named before, because another program may be replacing them at that moment.
// Main thread, because reading files may block. A server starts with what was read here, because it can have thousands
// of certificates. The others read their files again.

import PikoClient
import PikoCore

/// The files of a server that were read to check them, for its start. Main thread only.
public struct ServerFiles {
    let store: TLSStore
    let tls: ServerTLS
    let errorPage: ErrorPage
}

/// Checks the files of a configuration. Throws the first error, which names the configuration key.
public enum NamedFiles {
    public static func read(_ configuration: ServerConfiguration, log: Log) throws(ConfigurationError) -> ServerFiles {
        let store = TLSStore(log: log)
        let files = ServerFiles(
            store: store, tls: try ServerTLS(configuration, store, log: log), errorPage: try errorPage(configuration))
        try checkTokens(configuration)
        files.tls.warnOfUncoveredHosts(configuration, log: log)
        return files
    }

    /// Reads the file of `proxy.error_page`.
    static func errorPage(_ configuration: ServerConfiguration) throws(ConfigurationError) -> ErrorPage {
        let path = configuration.proxy.errorPage
        guard !path.isEmpty else { return .standard }
        guard let text = FileStamp.read(path, atMost: 64 << 10) else {
            throw ConfigurationError(
                "proxy.error_page: expected a file of at most 64 KiB, got \"\(ShownText.value(path))\"")
        }
        return ErrorPage(template: String(decoding: text, as: UTF8.self))
    }

    /// Checks only the key sets that verify tokens, and skips those that `current` already uses.
    public static func checkTokens(_ configuration: ServerConfiguration, insteadOf current: ServerConfiguration? = nil)
        throws(ConfigurationError)
    {
        try check(configuration.proxy.auth, "proxy.auth", insteadOf: current?.proxy.auth)
        try check(configuration.upstream.auth, "upstream.auth", insteadOf: current?.upstream.auth)
        try check(configuration.admin.auth, "admin.auth", insteadOf: current?.admin.auth)
        for (index, tenant) in configuration.upstream.tenants.enumerated() {
            let old = current?.upstream.tenants.first { $0.id == tenant.id }
            try check(tenant.auth, "upstream.tenants[\(index)].auth", insteadOf: old?.auth)
        }
    }

    public static func check(_ configuration: AgentConfiguration, log: Log) throws(ConfigurationError) {
        _ = try AgentTLS(configuration, TLSStore(log: log))
        try checkTokens(configuration)
    }

    /// Checks only the token file, and only if `current` names another one.
    public static func checkTokens(_ configuration: AgentConfiguration, insteadOf current: AgentConfiguration? = nil)
        throws(ConfigurationError)
    {
        try check(token: configuration.connect.tokenFile, insteadOf: current?.connect.tokenFile)
    }

    public static func check(_ configuration: ForwardConfiguration, log: Log) throws(ConfigurationError) {
        _ = try TLSStore(log: log).client(configuration.connect.tls, "connect.tls")
        try checkTokens(configuration)
    }

    /// Checks only the token file, and only if `current` names another one.
    public static func checkTokens(
        _ configuration: ForwardConfiguration, insteadOf current: ForwardConfiguration? = nil
    ) throws(ConfigurationError) {
        try check(token: configuration.connect.tokenFile, insteadOf: current?.connect.tokenFile)
    }

    public static func check(_ configuration: BenchConfiguration, log: Log) throws(ConfigurationError) {
        _ = try TLSStore(log: log).client(configuration.connect.tls, "connect.tls")
    }

    private static func check(token path: String, insteadOf old: String?) throws(ConfigurationError) {
        guard path != old else { return }
        do throws(DialFailure) {
            _ = try TokenFile.read(path, otherwise: "")
        } catch {
            throw ConfigurationError(error.description)
        }
    }

    private static func check(_ auth: AuthConfiguration, _ section: String, insteadOf old: AuthConfiguration?)
        throws(ConfigurationError)
    {
        guard auth.jwks.endpoint != old?.jwks.endpoint, case .file(let path) = KeySetLocation(auth.jwks.endpoint) else {
            return
        }
        let name = "\(section).jwks.endpoint"
        guard let text = KeySetSource.text(of: path) else {
            throw ConfigurationError("\(name): expected a readable file, got \"\(ShownText.value(path))\"")
        }
        do throws(KeyFault) {
            _ = try SignatureKeys(keySet: text)
        } catch {
            throw ConfigurationError("\(name): expected \(error.expected) in \"\(path)\"")
        }
    }
}
