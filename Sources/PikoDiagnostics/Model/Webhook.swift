// SPDX-License-Identifier: MIT
// Formats alerts for Slack, Mattermost, Discord and other webhook receivers, and interprets their responses. Agents
// choose some of the names in an alert, so all text is escaped to prevent mentions, links and formatting. Pure.

import PikoConfig
import PikoCore

/// The receiver of alerts that `notify.url` names, and the format that it needs.
struct Webhook: Equatable, Sendable {
    enum ReceiverKind: Sendable { case slack, discord, other }

    /// What to do with a message after a response.
    enum DeliveryOutcome: Equatable, Sendable {
        case delivered
        /// The receiver will never accept this message.
        case rejected
        /// `after` is the receiver's `Retry-After`, if it sent one.
        case retry(after: TimeAmount?)
    }

    private static let maxRetryAfter: TimeAmount = .days(1)
    /// Words are truncated to this many characters, which is far more than any name needs.
    private static let maxWord = 300

    let server: ConfiguredURL
    /// The path and query of the URL. They contain the webhook's secret, so never log them.
    let target: String
    let service: ReceiverKind

    /// Returns nil if the text is not an http or https URL.
    init?(_ text: String) {
        guard let url = WebhookURL(text) else { return nil }
        server = url.server
        target = url.target
        let host = ".\(server.host.lowercased())"
        let isDiscord = host.hasSuffix(".discord.com") || host.hasSuffix(".discordapp.com")
        if host == ".hooks.slack.com" {
            service = .slack
        } else {
            service = isDiscord ? .discord : .other
        }
    }

    static func classifyResponse(status: UInt16, retryAfter: String?, now: WallTime) -> DeliveryOutcome {
        if (200..<300).contains(status) { return .delivered }
        if (400..<500).contains(status), status != 408, status != 429 { return .rejected }
        // Parse `Retry-After` as a decimal number first, because Discord sends fractions of a second.
        let seconds = retryAfter.flatMap {
            Double($0) ?? TimestampParser.parseRetryAfter($0, now: now)?.seconds
        }
        guard let seconds, seconds >= 0 else { return .retry(after: nil) }
        return .retry(after: min(TimeAmount.seconds(1).scaled(by: max(seconds, 1)), maxRetryAfter))
    }

    /// Returns the fields of the webhook's JSON body, in order.
    /// - Parameter node: the node that sends the message.
    func jsonFields(of message: AlertMessage, from node: String, tenants: [String] = [])
        -> [(name: String, value: String)]
    {
        let text = formatChatText(of: message, from: node, tenants: tenants)
        switch service {
        case .slack: return [("text", text)]
        case .discord: return [("content", text)]
        case .other:
            var fields = [("text", text), ("node", node)]
            switch message {
            case .found(let problem):
                fields += [
                    ("state", "found"), ("kind", problem.kind.rawValue), ("level", problem.level.rawValue),
                    ("problem", problem.what), ("why", problem.why), ("advice", problem.advice),
                    ("command", problem.command),
                ]
            case .solved(let text): fields += [("state", "solved"), ("problem", text)]
            case .more: fields += [("state", "more")]
            }
            return fields.map { (name: $0.0, value: UntrustedText.escaped($0.1, for: .terminal)) }
        }
    }

    /// Whether the message needs Discord's `allowed_mentions` field, which disables all @mentions.
    var forbidsMentions: Bool { service == .discord }

    /// The maximum length of a message in UTF-16 code units. Slack splits longer ones, and old Mattermost refuses them.
    var maxLength: Int { service == .discord ? 2_000 : 4_000 }

    private func formatChatText(of message: AlertMessage, from node: String, tenants: [String]) -> String {
        let names = ClusterProblemList.formatNameList(tenants)
        let owners = tenants.isEmpty ? "" : " \(tenants.count == 1 ? "Tenant" : "Tenants"): \(names)."
        let text =
            switch message {
            case .found(let problem):
                [
                    problem.what + owners, problem.why, problem.nodes.byID.isEmpty ? "" : "\(problem.nodes.text).",
                    problem.advice, problem.command,
                ].joined(separator: " ")
            case .solved(let text): "Solved: \(text)\(owners)"
            case .more(let count): "There are \(count) more messages. See them with: piko server status problems"
            }

        var words: [String] = []
        var length = 1
        for word in UntrustedText.escaped("piko (\(node)): \(text)", for: .terminal).unicodeScalars.split(
            separator: " ")
        {
            let word = escapeChatMarkup(Array(word.prefix(Self.maxWord)))
            length += word.utf16.count + 1
            guard length <= maxLength else { return (words + ["…"]).joined(separator: " ") }
            words.append(word)
        }
        return words.joined(separator: " ")
    }

    /// Wraps a word in a code span if a chat could interpret it as a link, a mention or formatting.
    private func escapeChatMarkup(_ word: [Unicode.Scalar]) -> String {
        let end = word.lastIndex { !".,:;".unicodeScalars.contains($0) }.map { $0 + 1 } ?? 0
        let core: [Unicode.Scalar] = word[..<end].map { $0 == "`" ? "'" : $0 }
        let isAddress = core.contains { $0 == "." || $0 == ":" } && core.contains { $0.properties.isAlphabetic }
        guard isAddress || core.contains(where: { "*_~[]<>|\\#@&".unicodeScalars.contains($0) }) else {
            return String(String.UnicodeScalarView(core + word[end...]))
        }

        let text = String(String.UnicodeScalarView(core))
        return
            "`\(service == .slack ? Self.escapedForSlack(text) : text)`"
            + String(String.UnicodeScalarView(word[end...]))
    }

    /// Escapes a word for Slack, which creates links even in code spans. An invisible word joiner after ".", ":" and
    /// "@" prevents that. Configuration keys are left unchanged, because users copy them.
    private static func escapedForSlack(_ word: String) -> String {
        guard !isConfigurationKey(word) else { return word }
        return word.unicodeScalars.map { scalar -> String in
            switch scalar {
            case "&": "&amp;"
            case "<": "&lt;"
            case ">": "&gt;"
            case ".", ":", "@": "\(scalar)\u{2060}"
            default: String(scalar)
            }
        }.joined()
    }

    private static let keys = ServerConfiguration.keys.map(\.path) + AgentConfiguration.keys.map(\.path)

    private static func isConfigurationKey(_ word: String) -> Bool {
        keys.contains { $0 == word || $0.hasPrefix("\(word).") }
    }
}
