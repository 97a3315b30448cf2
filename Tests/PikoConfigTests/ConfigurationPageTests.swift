// SPDX-License-Identifier: MIT
// docs/reference/configuration.md is made from the tables of keys that the program reads. `make docs` writes it anew.

import Foundation
import Testing

@testable import PikoConfig
@testable import PikoCore

struct ConfigurationPageTests {
    @Test("docs/reference/configuration.md has every key as the program reads it")
    func isCurrent() throws {
        let file = URL(filePath: #filePath).deletingLastPathComponent().appending(
            path: "../../docs/reference/configuration.md")
        if ProcessInfo.processInfo.environment["PIKO_WRITE_DOCS"] != nil { try Data(Self.page.utf8).write(to: file) }
        let written = try String(contentsOf: file, encoding: .utf8)
        #expect(written == Self.page, "run `make docs` and commit the page")
    }

    private static var page: String {
        [
            """
            # Configuration

            This page lists the keys for servers, agents and forwards. Flags use dashes instead of underscores: the key
            `proxy.bind_addr` becomes `--proxy.bind-addr`. Flags override the file. <!-- `make docs` generates this page. -->

                piko server --config.path server.yaml
                piko server --config.path server.yaml --config.check    # validates the file

            With `--config.expand-env`, piko replaces `$NAME` and `${NAME:-default}` with
            [environment variables or secret files](configuration-files.md). Durations are written as `10s`, `1m30s` or
            `250ms`. Flags take comma-separated lists.

            Keys marked with ↻ take effect at a [reload](configuration-files.md#reload-without-a-restart). Keys without
            a mark need a restart. Keys marked "File only" have no flag.
            """,
            section("Server", "These keys configure `piko server`", rows(ServerConfiguration.keys, .init())),
            section(auth.title, "Each `auth` section takes these keys", auth.rows),
            section(tls.title, "The `tls` section of each port takes these keys", tls.rows),
            section("Hosts", "Each entry in `hosts` takes these keys", rows(HostConfiguration.keys, .init(), "↻")),
            section(
                "Access",
                """
                Each rule in `access` and `serve` takes these keys. A `serve` rule applies to agents
                instead of clients. It has no `preflight` key, and its `allow` key accepts only SSO users
                """, rows(AccessRule.keys, .init(), "↻")),
            section(
                "Workloads", "Each entry in `workloads` takes these keys",
                rows(WorkloadConfiguration.keys, .init(), "↻")),
            section(
                "Public ports", "Each entry in a server's `ports` takes these keys", rows(PublicPort.keys, .init(), "↻")
            ),
            section(
                "Tenants", "Each entry in `upstream.tenants` takes these keys",
                rows(ServerConfiguration.tenant, .init(), "↻")),
            section(
                "Agent", "`piko agent start` reads these keys from a file. Other agent commands take them as flags",
                rows(AgentConfiguration.keys, .init())),
            section(
                "Listeners",
                """
                Each entry in an agent's `listeners` takes these keys. If a reload changes a key marked with ⇄, the agent
                replaces the listener, and closes its open connections after `grace_period`
                """, rows(ListenerConfiguration.keys, .init(), "⇄")),
            section(
                "Forward",
                """
                `piko forward start` reads these keys from a file. `piko forward` takes them as flags. The keys under
                `proxy` configure the [SOCKS5 proxy](../traffic/network-listeners.md). The proxy also serves an HTTP \
                API on the same address: `PUT /ports` opens a local port that forwards to one target
                """, rows(ForwardConfiguration.keys, .init())),
            section(
                "Ports", "Each entry in a forward's `ports` takes these keys",
                rows(ForwardPortConfiguration.keys, .init(), "↻")),
        ].joined(separator: "\n\n") + "\n"
    }

    private struct Row: Equatable {
        var path: String
        var mark: String
        var value: String
        var standard: String
        var help: String
    }

    /// Keys that several sections have. The page shows them once, and Integration/harness/keys_page.py expands them.
    private struct SharedSection {
        let title: String
        let name: String
        let rows: [Row]

        init(title: String, name: String) {
            self.title = title
            self.name = name
            rows = Self.rows(
                of: ConfigurationPageTests.rows(ServerConfiguration.keys, .init()), below: "proxy.\(name).")
        }

        private static func rows(of all: [Row], below prefix: String) -> [Row] {
            all.filter { $0.path.hasPrefix(prefix) }.map { row in
                var row = row
                row.path.removeFirst(prefix.count)
                return row
            }
        }

        /// Replaces each copy of the keys with one row that links to them.
        func folded(_ all: [Row]) -> [Row] {
            var result = all
            for prefix in ["proxy.\(name).", "upstream.\(name).", "admin.\(name).", "\(name)."] {
                let copy = Self.rows(of: all, below: prefix)
                guard copy.map(\.path) == rows.map(\.path) else { continue }

                let ignored = zip(copy, rows).filter { $0 != $1 }.map(\.0)
                #expect(ignored.allSatisfy { $0.path.hasPrefix("client.") && $0.help.hasPrefix("No effect.") })
                let note = ignored.isEmpty ? "" : " Those under `client` have no effect on this port."
                let help = "The keys of [\(title)](#\(title.lowercased())).\(note)"
                let index = result.prefix { !$0.path.hasPrefix(prefix) }.count
                result.removeAll { $0.path.hasPrefix(prefix) }
                result.insert(
                    Row(path: "\(prefix)*", mark: copy[0].mark, value: "section", standard: "", help: help), at: index)
            }
            return result
        }
    }

    private static let auth = SharedSection(title: "Auth", name: "auth")
    private static let tls = SharedSection(title: "TLS", name: "tls")

    /// - Parameter mark: for the keys that are not live by themselves, if a reload replaces their whole entry.
    private static func rows<Root>(_ keys: [ConfigurationKey<Root>], _ defaults: Root, _ mark: String = "") -> [Row] {
        keys.map { key in
            let written = key.written(defaults)
            var row = Row(
                path: key.path, mark: key.isLive ? "↻" : mark, value: value(of: key, defaults),
                standard: written.isEmpty ? "" : "`\(written)`", help: key.help)
            if let match = key.help.wholeMatch(of: /Required\. (.*)/) {
                row.standard = "none; required"
                row.help = String(match.1)
            } else if written.isEmpty, let match = key.help.firstMatch(of: #/ Default: (.*?)\.(?= [A-Z]|$)/#) {
                row.standard = String(match.1)
                row.help.removeSubrange(match.range)
            }
            if !key.hasFlag { row.help += " File only." }
            return row
        }
    }

    /// The allowed words, as the error for another one lists them, or else the placeholder of `--help`.
    private static func value<Root>(of key: ConfigurationKey<Root>, _ defaults: Root) -> String {
        guard !key.placeholder.isEmpty else { return "true or false" }
        var root = defaults
        do {
            if !key.isList { try key.access().assign(&root, ["?"], key.path) }
        } catch {
            if let match = error.message.firstMatch(of: /expected ((?:[a-z0-9]+, )*[a-z0-9]+ or [a-z0-9]+), got/) {
                return match.1.split(separator: #/, | or /#).map { "`\($0)`" }.joined(separator: ", ")
            }
        }
        return key.placeholder.lowercased()
    }

    private static func section(_ title: String, _ about: String, _ rows: [Row]) -> String {
        let lines = tls.folded(auth.folded(rows)).map { row in
            "| `\(row.path)`\(row.mark.isEmpty ? "" : " \(row.mark)") | \(row.value) | \(row.standard) | \(row.help) |"
        }
        return "## \(title)\n\n\(about).\n\n| key | value | default | description |\n|---|---|---|---|\n"
            + lines.joined(separator: "\n")
    }
}
