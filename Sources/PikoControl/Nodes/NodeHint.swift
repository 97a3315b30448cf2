// SPDX-License-Identifier: MIT
// Says what an operator can do if a node cannot connect to another node, for the log. Pure.

import PikoEngine

extension EngineError {
    /// What to change in the configuration so that nodes reach each other. nil if the error already says it, or if the
    /// next attempt may succeed without a change.
    /// - Parameters:
    ///   - port: "proxy" or "admin".
    ///   - isPreShared: the dial has used a gossip key instead of certificates.
    package func nodeHint(_ port: String = "proxy", isPreShared: Bool = false) -> String? {
        if isPreShared, isTLS {
            return "give all nodes the same gossip keys and \(port).tls, and no HTTP proxy as \(port).advertise_addr"
        }
        return switch cause {
        case .refused, .unreachable: "check that node, its \(port).advertise_addr, and firewalls between the nodes"
        case .notTLS: "set \(port).tls on all nodes or on none"
        case .authority: "set \(port).tls.client.root_cas to the CA bundle that verifies that node's certificate"
        case .otherName:
            "add this address to that node's certificate, or set \(port).tls.client.server_name to a name in it"
        case .otherKey: "give all nodes the same \(port).tls.key and \(port).tls.cert"
        case .clientCertificate: "set \(port).tls.client.cert and \(port).tls.client.key"
        case .name, .date, .oldTLS, .other: nil
        }
    }
}
