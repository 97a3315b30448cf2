// SPDX-License-Identifier: MIT
// Finds out from the log of a process whether it has connected, or why not. Pure.

/// The outcome of a process's startup, as read from its log. The texts are safe to print on a terminal.
public struct StartupLogSummary: Equatable, Sendable {
    /// The endpoints that have a tunnel, each with its public URL if clients use one; otherwise with an empty text.
    public private(set) var endpoints: [String: String] = [:]
    /// The last error, with its facts and its hint.
    public private(set) var error: String?

    /// - Parameter log: JSON lines. Other lines are skipped, except for the error of a command that did not start.
    public init(_ log: String) {
        for line in log.split(separator: "\n") {
            if line.hasPrefix("piko: "), line.utf8.allSatisfy({ $0 >= 0x20 }) { error = String(line.dropFirst(6)) }
            guard line.hasPrefix("{") else { continue }
            let fields = Array(line.utf8).withUnsafeBytes { LogFields($0) }
            if fields["msg"] == LogEvent.connected.rawValue, let name = fields["endpoint_id"] {
                let hasURL = fields["protocol"] == "http" || fields["protocol"] == "tls"
                endpoints[name] = hasURL ? fields["public_url"] ?? "" : ""
            }
            // Warnings without the server's URL are about something else, such as the configuration.
            guard let reason = fields["error"], fields["level"] == "error" || fields["url"] != nil else { continue }
            let facts = fields.dialFacts.map { " (\($0))" } ?? ""
            error = reason + facts + (fields["hint"].map { "; \($0)" } ?? "")
        }
    }
}
