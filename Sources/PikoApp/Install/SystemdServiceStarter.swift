// SPDX-License-Identifier: MIT
// Restarts an installed service with its new configuration, and reports the result from the service's log. Main thread,
// as root.

import PikoControl
import PikoCore
import PikoEngine
import PikoRuntime

struct SystemdServiceStarter {
    private let unit: String
    /// The time just before the restart, in the format of `journalctl --since`.
    private let since: String
    /// The main process before the restart; 0 if there was none.
    private(set) var previous: Int = 0

    /// How long to wait for the agent's tunnel. It exceeds the 10 seconds after which an agent logs that its server
    /// does not respond.
    private static let timeout = Duration.seconds(12)
    /// How long to wait if the agent has logged an error, because a retry may still succeed.
    private static let retryTime = Duration.seconds(3)

    init(_ unit: String) {
        let now = WallTime.now.unixMicroseconds
        self.unit = unit
        since = "@\(now / 1_000_000).\(String(1_000_000 + now % 1_000_000).dropFirst())"
        previous = mainProcessID
    }

    /// Whether the previous process still finishes its open connections.
    var isPreviousRunning: Bool { previous != 0 && mainProcessID == previous }

    private var log: StartupLogSummary {
        let words = ["journalctl", "-q", "--no-pager", "-o", "cat", "-n", "200", "-u", unit, "--since", since]
        return StartupLogSummary(SystemCommand.runCapturingOutput(words) ?? "")
    }

    /// The id of the unit's main process; 0 while it is not running.
    private var mainProcessID: Int {
        let text = SystemCommand.runCapturingOutput(["systemctl", "show", "-p", "MainPID", "--value", unit]) ?? ""
        return Int(text.prefix(while: \.isNumber)) ?? 0
    }

    private static func isAgentReady(processID agent: Int) throws -> Bool {
        try StatusClient(of: .agent, known: [agent]).fetchReplies(onlyKnown: true).first?.state == ProcessStatus.ready
    }

    /// The endpoints for which the unit's agent has a tunnel, from the lines of `piko agent status`; nil if it runs
    /// but does not respond.
    func connectedEndpoints() throws -> [String]? {
        let agent = mainProcessID
        guard agent != 0 else { return [] }
        let reply = try StatusClient(of: .agent, known: [agent]).fetchReplies(onlyKnown: true).first
        guard let reply, reply.page != nil else { return nil }
        return reply.details.compactMap { line in
            let words = line.split(separator: " ")
            guard words.count > 4, words[2] == "→", words[4].hasPrefix("connected") else { return nil }
            return String(words[0])
        }
    }

    /// A variable of the unit that affects its dials, as from a drop-in; nil if it has none.
    var dialVariable: String? {
        func show(_ words: String...) -> String { SystemCommand.runCapturingOutput(["systemctl"] + words) ?? "" }
        let files = show("show", "-p", "EnvironmentFiles", "--value", unit).split(whereSeparator: \.isWhitespace)
        let texts = files.filter { $0.hasPrefix("/") }.compactMap { FileSystem.readLeadingText(of: String($0)) }
        let lines = (texts + [show("show-environment")]).flatMap { $0.split(whereSeparator: \.isNewline) }
        let own = show("show", "-p", "Environment", "--value", unit).split { " \"".contains($0) }

        let names = (lines + own).map { $0.prefix { $0 != "=" } }
        let prefixes = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "SSL_CERT_", "PIKO_CONNECT_"]
        return names.first { prefixes.contains(where: $0.uppercased().hasPrefix) }.map(String.init)
    }

    /// Restarts a server or a forward, and waits until its ports are open.
    func restart() throws {
        do {
            try SystemCommand.run(["systemctl", "restart", unit])
        } catch {
            guard let reason = log.error else { throw error }
            throw CommandExit.failure("\(unit) does not start: \(reason). Its log: journalctl -u \(unit)")
        }
    }

    /// Restarts an agent, waits for its tunnels, and prints their endpoints, beginning with `endpoint`.
    func restartAgent(serving endpoint: String, listeners count: Int) throws {
        // Use `--no-block`, because systemctl would otherwise wait for 90 seconds if a device cannot get its token.
        try SystemCommand.run(["systemctl", "restart", "--no-block", unit])

        let start = ContinuousClock.now
        var connectedPolls = 0
        while true {
            ThisProcess.sleep(.milliseconds(200))
            let log = self.log
            let current = mainProcessID
            let waited = ContinuousClock.now - start

            // With another log level or format, the log does not show the tunnel, but the status socket does.
            let isReady = try current != previous && Self.isAgentReady(processID: current)
            connectedPolls = isReady || !log.endpoints.isEmpty ? connectedPolls + 1 : 0
            if log.endpoints.count >= count || connectedPolls == 5 {
                return Self.printEndpoints(log.endpoints.isEmpty ? [endpoint: ""] : log.endpoints, first: endpoint)
            }

            guard waited >= (log.error == nil ? Self.timeout : Self.retryTime), connectedPolls == 0 else { continue }
            if isPreviousRunning {
                return print("the previous agent finishes its open connections; then the new one starts")
            }
            throw CommandExit.failure(
                "\(unit) has no tunnel: \(log.error ?? "timed out"). It keeps retrying; to change it, run "
                    + "'install' again. Its log: journalctl -u \(unit)")
        }
    }

    private static func printEndpoints(_ urls: [String: String], first: String) {
        for (name, url) in urls.sorted(by: { $1.key != first && ($0.key == first || $0.key < $1.key) }) {
            print("connected as \(name)\(url.isEmpty ? "" : " at \(url)")")
        }
    }
}
