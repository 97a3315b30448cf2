// SPDX-License-Identifier: MIT
// The hint in the log when an agent cannot connect to its service. Pure.

import PikoClient
import PikoCore
import PikoEngine

extension DialFailure {
    /// Returns the setting of the listener to change; nil if no setting helps, or if the error needs no hint.
    /// - Parameter names: spells a setting as a flag or as a key, whichever the user uses.
    func serviceHint(_ names: SettingNameFormatter, url: ConfiguredURL) -> String? {
        switch transportError?.cause {
        case .refused: facts.containerHint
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
        case .name, .unreachable, .date, .other, nil: nil
        }
    }
}
