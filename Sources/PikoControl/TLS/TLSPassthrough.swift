// SPDX-License-Identifier: MIT
// TLS passthrough: the service has the certificate, and the server reads only the server name (SNI) of a client. The
// nodes remember which endpoints use it. PlainClient.swift relays the connection.

import PikoCluster
import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime

extension ServerPhases {
    func acceptTLS(from client: ClientConnection, firstBytes bytes: UnsafeRawBufferPointer) -> Int? {
        guard let server else { return nil }
        switch server.node.peerTLSAtProxyPort?(client.downstream, bytes) {
        case .plain, nil: break
        case .needsMore: return 0
        case .started(let secure):
            client.read(from: secure)
            return 0
        }

        let sites = server.node.sites
        let tls = server.node.tls
        if sites.readsServerNames {
            switch SNIParseResult.parse(bytes) {
            case .needsMore: return 0
            case .name(let host):
                let site = sites.passthroughSite(
                    of: host, isServed: server.isServed, keepsHostName: server.keepsHostName,
                    hasCertificate: tls.hasCertificate(for:))
                guard let site else { break }
                let arrival = NonHTTPClientRequest(
                    site: sites.site(serving: site.endpoint), carries: .tls, host: host,
                    refusals: server.node.refusals.tcp)
                return client.passTLSThrough(arrival, clientHello: bytes)
            case .none: break
            }
        }

        guard let secure = server.startTLS(on: client.downstream) else { return nil }
        client.read(from: secure)
        return 0
    }
}

// MARK: While the agent is offline

extension ServerNode {
    /// The kind of table entry that marks an endpoint with a custom domain as using TLS passthrough.
    static let passthroughKind = TableKind(flag: "passed", text: "tls")

    /// Keeps the sites in step with the table's entries about TLS passthrough.
    func observeStoredTLSPassthrough() {
        let read = { @Sendable [weak table, sites] (names: [String]) in
            for name in names {
                sites.updateTable {
                    $0.set(name, lastPassedTLS: table?.version(of: Self.passthroughKind, named: name) != nil)
                }
            }
        }
        table.watch(Self.passthroughKind, onChange: read)
        read(table.entries(of: Self.passthroughKind).map(\.name))
    }

    /// Records whether an agent's service uses TLS passthrough. All nodes remember it, even across restarts, so that
    /// none decrypts the service's requests while the agent is offline.
    func recordTLSPassthrough(_ service: ServiceProtocol?, of endpoint: String) {
        guard sites.hasCustomDomain(endpoint) else { return }
        let passes = service == .tls || sites.usesTLSPassthrough(to: endpoint)
        guard passes != (table[Self.passthroughKind, endpoint] != nil) else { return }

        do throws(TableWriteError) {
            try table.write(Self.passthroughKind, named: endpoint, value: passes ? () : nil)
        } catch {
            log.error("the shared table has no room for an endpoint") { $0.add("endpoint_id", endpoint) }
        }
    }
}
