// SPDX-License-Identifier: MIT
// The hint in the log when an agent cannot connect to its service. Pure.

import PikoClient
import PikoCore
import PikoEngine
import PikoRuntime

extension DialFailure {
    /// Returns the setting of the listener to change; nil if no setting helps, or if the error needs no hint.
    /// - Parameter names: spells a setting as a flag or as a key, whichever the user uses.
    func serviceHint(_ names: SettingNameFormatter, url: ConfiguredURL) -> String? {
        switch transportError?.cause {
        case .notTLS where url.isOnThisMachine: "the service speaks plain HTTP: write http:// instead of https://"
        case .notTLS: "this port has no TLS: use the service's TLS port, or http:// if it has none"
        // No setting can verify a certificate without alternative names, as old appliances have.
        case .authority where facts.certificate?.names == "", .otherName where facts.certificate?.names == "":
            "give the service a certificate with its host name; only if that is impossible, set "
                + names["tls.insecure_skip_verify"]
        case .authority where facts.certificate?.matchesHost == false:
            "use a host name from the service's certificate, and set \(names["tls.root_cas"]) to its CA bundle"
        case .authority: facts.untrustedHint(peer: "service", setting: names["tls.root_cas"])
        case .otherName: "use a host name from the service's certificate"
        case .clientCertificate: "set \(names["tls.cert"]) and \(names["tls.key"])"
        case .oldTLS:
            "the service has only TLS 1.0 or 1.1, or lacks secure renegotiation: update it; only if that is "
                + "impossible, set \(names["tls.insecure_skip_verify"]), which accepts such services"
        case .refused, .name, .unreachable, .otherKey, .date, .other, nil: connectHint
        }
    }

    /// The hint for a TCP connection that failed, whatever the listener's protocol.
    var connectHint: String? {
        guard let error = transportError else { return nil }
        if error.isExhaustion { return SystemLimits.descriptorHint }
        guard error == .addressNotAvailable else { return error.cause == .refused ? facts.containerHint : nil }
        return "this machine has no free local port, or no address of this IP version: reuse connections, or widen "
            + "net.ipv4.ip_local_port_range"
    }
}
