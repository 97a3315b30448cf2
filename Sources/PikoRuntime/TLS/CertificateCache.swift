// SPDX-License-Identifier: MIT
// Selects the certificate of the proxy port by the client's SNI name. If none matches, one may be ordered while the
// client waits. Any thread; the lock is held for one lookup or change.

import PikoEngine
import Synchronization

/// The certificates of the proxy port by host name.
package final class CertificateCache: Sendable {
    /// Called with a lowercase host name that has no certificate, and a closure that takes the new certificate.
    package typealias MissingCertificateHandler = @Sendable (String, @escaping @Sendable (TLSContext?) -> Void) -> Void

    private struct State {
        /// The certificates that the operator has configured. They take precedence.
        var contexts: [String: TLSContext] = [:]
        /// The certificates ordered from a CA, by name. The one for "*.example.com" also covers "example.com".
        var ordered: [String: TLSContext] = [:]
        /// The host name to assume for clients that send no SNI name, such as health checks.
        var defaultName: String?
        /// The host name that gets the port's own certificate, because tokens pin its key.
        var pinnedName: String?
        var onMissing: MissingCertificateHandler?
        /// The connections that wait for a certificate, by host name.
        var waiting: [String: [LoopBound<Connection>]] = [:]

        /// - Parameter host: in lower case.
        func context(for host: String) -> TLSContext? {
            let all = Self.wildcardName(for: host)
            return contexts[host] ?? contexts[all] ?? ordered[host] ?? ordered[all] ?? ordered["*.\(host)"]
        }

        /// Whether a certificate should be ordered: the operator has none for the host, and no ordered one is valid.
        func needsCertificate(for host: String) -> Bool {
            guard contexts[host] == nil, contexts[Self.wildcardName(for: host)] == nil else { return false }
            return context(for: host)?.hasExpired(at: .now) ?? true
        }

        private static func wildcardName(for host: String) -> String {
            host.firstIndex(of: ".").map { "*\(host[$0...])" } ?? ""
        }
    }

    private let state = Mutex(State())
    /// Whether there are any certificates by name. Otherwise connections skip the lookup.
    private let isUsed = Atomic(false)

    package init() {}

    /// Sets the operator's certificate for these host names, such as "shop.example.com" or "*.piko.example.com".
    /// Replaces an earlier one.
    func setConfiguredCertificate(_ context: TLSContext, for names: [String]) {
        updateState { state in for name in names { state.contexts[name.lowercased()] = context } }
    }

    func removeConfiguredCertificates(for names: [String]) {
        updateState { state in for name in names { state.contexts[name.lowercased()] = nil } }
    }

    /// Sets the certificate that a CA has issued for a name; nil removes it.
    package func setIssuedCertificate(_ context: TLSContext?, for name: String) {
        updateState { $0.ordered[name] = context }
    }

    /// Returns the certificate for exactly this host, or else a wildcard certificate that covers it.
    package func context(for host: String) -> TLSContext? {
        let host = host.lowercased()
        return state.withLock { $0.context(for: host) }
    }

    /// The operator's certificates, by host name.
    package var own: [String: TLSContext] { state.withLock { $0.contexts } }

    package var defaultName: String? {
        get { state.withLock { $0.defaultName } }
        set { state.withLock { $0.defaultName = newValue } }
    }

    package var pinnedName: String? {
        get { state.withLock { $0.pinnedName } }
        set { state.withLock { $0.pinnedName = newValue } }
    }

    /// Called when no certificate matches, or when the ordered one has expired. It must call its closure, and is not
    /// called for the same name again until then. Clients wait for 30 s at most. After a nil result, they get the
    /// expired certificate, or else the port's own, or an error if it has none.
    package var onMissing: MissingCertificateHandler? {
        get { state.withLock { $0.onMissing } }
        set { updateState { $0.onMissing = newValue } }
    }

    private func updateState(_ body: (inout State) -> Void) {
        state.withLock {
            body(&$0)
            isUsed.store(!$0.contexts.isEmpty || !$0.ordered.isEmpty || $0.onMissing != nil, ordering: .relaxed)
        }
    }

    /// Makes a new TLS connection select its certificate by SNI, unless the cache is unused.
    package func enableSNISelection(on connection: Connection) {
        if isUsed.load(ordering: .relaxed) { connection.askForCertificate() }
    }

    /// Continues a TLS handshake with the certificate for this SNI name; `host` is nil if the client sent none.
    package func presentCertificate(to connection: Connection, host: String?) {
        guard let host = host?.lowercased() ?? defaultName else { return connection.present(nil) }
        let (old, missing) = state.withLock {
            host == $0.pinnedName
                ? (nil, nil) : ($0.context(for: host), $0.needsCertificate(for: host) ? $0.onMissing : nil)
        }
        guard let missing else { return connection.present(old) }

        guard addWaitingConnection(connection, host: host) else { return }
        missing(host) { [self] new in
            let context = new ?? old
            let waiting = state.withLock { $0.waiting.removeValue(forKey: host) } ?? []
            for connection in waiting { connection.post { $0.present(context) } }
        }
    }

    /// Adds the connection to those that wait for the host's certificate. Returns whether it is the first one.
    private func addWaitingConnection(_ connection: Connection, host: String) -> Bool {
        let waiting = LoopBound<Connection>(on: connection.loop)
        waiting.value = connection
        return state.withLock {
            $0.waiting[host, default: []].append(waiting)
            return $0.waiting[host]?.count == 1
        }
    }
}
