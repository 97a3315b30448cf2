// SPDX-License-Identifier: MIT
// Checks the files that a server's configuration names. Main thread, because reading files may block.

import PikoConfig
import PikoCore
import PikoEngine
import PikoRuntime
import PikoTokens

/// The files that were read during the check, so that the start need not read them again. Main thread only.
public struct PreloadedServerFiles {
    let store: TLSStore
    let tls: ServerTLS
    let errorPage: ErrorPage
}

extension NamedFiles {
    public static func read(_ configuration: ServerConfiguration, log: Log) throws(ConfigurationError)
        -> PreloadedServerFiles
    {
        let store = TLSStore(log: log)
        let files = PreloadedServerFiles(
            store: store, tls: try ServerTLS(configuration, store, log: log),
            errorPage: try readErrorPage(configuration))
        try checkKeySets(configuration)
        files.tls.warnOfUncoveredHosts(configuration, log: log)
        return files
    }

    /// Reads the file of `proxy.error_page`.
    static func readErrorPage(_ configuration: ServerConfiguration) throws(ConfigurationError) -> ErrorPage {
        let path = configuration.proxy.errorPage
        guard !path.isEmpty else { return .standard }
        do throws(EngineError) {
            return ErrorPage(template: String(decoding: try FileSystem.read(path, atMost: 64 << 10), as: UTF8.self))
        } catch {
            throw ConfigurationError(
                "proxy.error_page: expected a file of at most 64 KiB, got \"\(ShownText.value(path))\"; "
                    + FileSystem.describe(error, reading: path))
        }
    }

    /// Checks only the key sets that verify tokens, and skips those that `current` already uses.
    public static func checkKeySets(_ configuration: ServerConfiguration, replacing current: ServerConfiguration? = nil)
        throws(ConfigurationError)
    {
        var known: Set<String> = Set(current?.keySetURLs.map(\.url) ?? [])
        for (section, url) in configuration.keySetURLs where known.insert(url).inserted {
            try checkKeySet(at: url, section: section)
        }
    }

    private static func checkKeySet(at url: String, section: String) throws(ConfigurationError) {
        guard case .file(let path) = KeySetLocation(url) else { return }
        let name = "\(section).jwks.endpoint"
        let text = try KeySetSource.text(of: path).mapError {
            ConfigurationError("\(name): expected a readable file, got \"\(ShownText.value(path))\"; \($0.reason)")
        }.get()
        do throws(KeyFault) {
            _ = try SignatureKeys(keySet: text)
        } catch {
            throw ConfigurationError("\(name): expected \(error.expected) in \"\(path)\"")
        }
    }
}

extension ServerConfiguration {
    fileprivate var keySetURLs: [(section: String, url: String)] {
        authSections.map { ("\($0.section).auth", $0.auth.jwks.endpoint) }
            + workloads.enumerated().map { ("workloads[\($0)]", $1.keySetURL) }
    }
}
