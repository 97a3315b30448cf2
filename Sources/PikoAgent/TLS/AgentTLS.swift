// SPDX-License-Identifier: MIT
// The TLS identities of an agent: for the server and for services with an https URL. Any thread.

import PikoCore
import PikoRuntime

/// All TLS identities of an agent.
struct AgentTLS: Sendable {
    /// nil if the server's URL is not https.
    var server: TLSIdentity?
    private var services: [ClientTLSConfiguration: TLSIdentity] = [:]

    init(_ configuration: AgentConfiguration, _ store: TLSStore) throws(ConfigurationError) {
        let connect = configuration.connect
        server = try store.client(connect.tls, "connect.tls", towards: [connect.url])
        for (index, listener) in configuration.listeners.enumerated() where services[listener.tls] == nil {
            services[listener.tls] = try store.client(
                listener.tls, "listeners[\(index)].tls", towards: [listener.service, listener.forHealthChecks.service])
        }
    }

    /// The identity for a listener's service; nil if the service does not use TLS.
    func service(of listener: ListenerConfiguration) -> TLSIdentity? {
        listener.service?.scheme == .https ? services[listener.tls] : nil
    }
}
