// SPDX-License-Identifier: MIT
// The facts of a failed dial as text. Logs, `agent install` and the status commands show the same fields. Pure.

import PikoCore

/// The name of a fact in a log line.
package enum DialFactField: String, CaseIterable {
    case step
    case address = "remote_addr"
    case inContainer = "in_container"
    case proxy
    case source = "cert_source"
    case subject = "cert_subject"
    case issuer = "cert_issuer"
    case names = "cert_names"
    case expiry = "cert_expiry"
    case chainLength = "cert_chain_length"
    case firstLine = "first_line"
    case receivedPath = "received_path"
    case receivedHost = "received_host"

    /// One line of `name=value` pairs; nil if no field has a value.
    package static func line(value: (DialFactField) -> String?) -> String? {
        let pairs: [String] = allCases.compactMap { field in
            value(field).map { $0.isEmpty || $0.contains { " =".contains($0) } ? "\"\($0)\"" : $0 }
                .map { "\(field.rawValue)=\($0)" }
        }
        return pairs.isEmpty ? nil : pairs.joined(separator: " ")
    }
}

extension DialFailure {
    package func value(of field: DialFactField) -> String? {
        switch field {
        case .step: facts.step?.rawValue
        case .address: facts.address
        case .inContainer: facts.isContainerLoopback ? "true" : nil
        case .proxy: facts.isDirect ? "none" : nil
        case .source: facts.certificate?.isLocal == true ? "local CA bundle" : nil
        case .subject: facts.certificate?.subject
        case .issuer: facts.certificate?.issuer
        case .names: facts.certificate?.names
        case .expiry: facts.certificate?.expiry
        case .chainLength: facts.certificate.map { String($0.chainLength) }
        case .firstLine: facts.firstLine
        case .receivedPath: refusal?.receivedPath
        case .receivedHost: refusal?.receivedHost
        }
    }

    /// The error and its facts, in one line.
    package var summary: String { description + (DialFactField.line(value: value).map { " (\($0))" } ?? "") }

    /// For `piko agent status` and `piko forward status`.
    /// - Parameter peer: what was dialled, such as "the server".
    package func statusLines(dialling peer: String, hint: String?) -> [String] {
        let details: [String?] = [DialFactField.line(value: value), hint.map { "hint: \($0)" }]
        return ["last dial to \(peer) failed: \(self)"] + details.compactMap { $0.map { "  \($0)" } }
    }
}
