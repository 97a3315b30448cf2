// SPDX-License-Identifier: MIT
// Refuses a reload that has lost a protection. A full disk can truncate a file before a section, or inside a secret.
// Pure.

import PikoCore

extension Array {
    /// Throws if a new secret is a prefix of one that `old` had. The file was then probably truncated, and the
    /// remainder is easy to guess.
    public func checkSecretsAreNotTruncated<Root>(in new: Root, previous old: Root) throws(ConfigurationError)
    where Element == ConfigurationKey<Root> {
        let before = secretValues(of: old)
        let after = secretValues(of: new)
        let known = Set(before.map(\.text))

        // Find the old secrets that were removed. Compare per configuration key, because the same secret may still be
        // complete under another key.
        let kept = Dictionary(grouping: after, by: \.key).mapValues { $0.map(\.text) }
        let gone = before.filter { kept[$0.key]?.contains($0.text) != true }.map(\.text)

        // Skip texts that end with a newline. Such a PEM text is shorter because one of its keys was removed, not
        // because the file was truncated.
        for (key, text) in after where !known.contains(text) && text.last != "\n" {
            guard gone.contains(where: { $0.utf8.starts(with: text.utf8) }) else { continue }
            throw ConfigurationError(
                "\(key): expected the whole secret, got the start of the current one; the file may be truncated")
        }
    }

    func secretValues<Root>(of root: Root) -> [(key: String, text: String)] where Element == ConfigurationKey<Root> {
        flatMap { key in key.access().secrets(root).map { (key.path + $0.suffix, $0.text) } }
    }
}

extension AgentConfiguration {
    /// Throws if this configuration, read again from the file, has lost a key that restricts a listener of `old`.
    public func checkReloadKeepsRestrictions(from old: Self) throws(ConfigurationError) {
        let restricted = Dictionary(grouping: old.listeners.filter { !$0.enabled || !$0.allowRequests.isEmpty }) {
            $0.endpointID
        }

        for (index, new) in listeners.enumerated() {
            guard let old = restricted[new.endpointID]?.first(where: { $0.protocol == new.protocol }) else { continue }
            let path = "listeners[\(index)]"
            if !old.allowRequests.isEmpty, new.allowRequests.isEmpty {
                throw ConfigurationError("\(path).allow_requests: expected a list; only a restart removes it")
            }
            if !old.enabled, new.statedEnabled == nil {
                throw ConfigurationError("\(path).enabled: expected true or false; only a restart removes it")
            }
        }
    }
}

extension ServerConfiguration {
    /// Throws if this reloaded configuration has lost a whole section that protects `old`.
    public func checkReloadKeepsProtections(from old: Self) throws(ConfigurationError) {
        let sections: [(name: String, isSet: (Self) -> Bool)] = [
            ("secret_file", { !$0.secretFile.isEmpty }), ("address", { $0.address != nil }),
            ("domain", { !$0.domain.isEmpty }), ("access", { !$0.access.isEmpty }), ("login", \.login.isEnabled),
            ("proxy.auth", \.proxy.auth.isEnabled), ("proxy.tls", \.proxy.tls.isEnabled),
            ("upstream.auth", { $0.upstream.auth.isEnabled || !$0.upstream.tenants.isEmpty }),
            ("upstream.tls", \.upstream.tls.isEnabled),
            ("admin.auth", \.admin.isProtected), ("admin.tls", \.admin.tls.isEnabled),
        ]
        for (name, isSet) in sections where isSet(old) && !isSet(self) {
            throw ConfigurationError("\(name): expected as before; only a restart removes it")
        }
    }
}
