// SPDX-License-Identifier: MIT
// Says what a user can do if an agent cannot connect to its service, for the log. Pure.

import PikoCore
import PikoEngine

extension EngineError {
    /// What to change at the listener. nil if the error already says it, or if the service has to change.
    /// - Parameter names: how the user names the settings.
    func serviceHint(_ names: SettingNames) -> String? {
        let unchecked = "or set \(names["tls.insecure_skip_verify"])"
        return switch cause {
        case .notTLS: "the service speaks plain HTTP: write http:// instead of https://"
        case .authority: "set \(names["tls.root_cas"]) to the CA bundle of the service, \(unchecked)"
        case .otherName: "use a host name from the service's certificate, \(unchecked)"
        case .date: "renew the certificate of the service, \(unchecked)"
        case .clientCertificate: "set \(names["tls.cert"]) and \(names["tls.key"])"
        case .name, .refused, .unreachable, .other: nil
        }
    }
}
