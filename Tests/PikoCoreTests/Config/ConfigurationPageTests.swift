// SPDX-License-Identifier: MIT
// docs/reference/configuration.md is made from the tables of keys that the program reads. `make docs` writes it anew.

import Foundation
import Testing

@testable import PikoCore

struct ConfigurationPageTests {
    @Test("docs/reference/configuration.md has every key as the program reads it")
    func isCurrent() throws {
        let file = URL(filePath: #filePath).deletingLastPathComponent().appending(
            path: "../../../docs/reference/configuration.md")
        if ProcessInfo.processInfo.environment["PIKO_WRITE_DOCS"] != nil { try Data(Self.page.utf8).write(to: file) }
        let written = try String(contentsOf: file, encoding: .utf8)
        #expect(written == Self.page, "run `make docs` and commit the page")
    }

    private static var page: String {
        [
            """
            # Configuration

            Every key of the configuration file. A key's flag has dashes for underscores: `proxy.bind_addr` is
            `--proxy.bind-addr`. Flags override the file. <!-- `make docs` generates this page. -->

                piko server --config.path server.yaml
                piko server --config.path server.yaml --config.check    # only checks it

            With `--config.expand-env`, piko replaces `$NAME` and `${NAME:-default}` with
            [environment variables or secret files](configuration-files.md). Durations are written as `10s`, `1m30s` or
            `250ms`. The column "value" has the placeholder that `--help` shows; the description lists any choices.

            Keys marked with ↻ take effect on SIGHUP, or with `--config.watch` when the file changes. If a list such as
            `listeners` is marked, all keys of its elements reload too. Other keys need a restart. If the file is
            invalid at a reload, the old configuration stays, and the log names the line and the key.
            """,
            section(
                "Server",
                """
                `piko server`. The keys under `proxy.tls.client` and `admin.tls.client` apply when this node connects to
                a peer: there, "the server" is that peer. `admin.auth.require_endpoints` has no effect
                """, ServerConfiguration.keys, ServerConfiguration()),
            section("Hosts", "Each element of `hosts`", HostConfiguration.keys, HostConfiguration()),
            section("Access", "Each element of `access` and `serve`", AccessRule.keys, AccessRule()),
            section("Public ports", "Each element of a server's `ports`", PublicPort.keys, PublicPort()),
            section("Tenants", "Each element of `upstream.tenants`", ServerConfiguration.tenant, TenantConfiguration()),
            section(
                "Agent", "`piko agent start`, and flags of `piko agent`", AgentConfiguration.keys,
                AgentConfiguration()),
            section(
                "Listeners", "Each element of an agent's `listeners`", ListenerConfiguration.keys,
                ListenerConfiguration()),
            section(
                "Forward", "`piko forward start`, and flags of `piko forward`", ForwardConfiguration.keys,
                ForwardConfiguration()),
            section("Ports", "Each element of a forward's `ports`", PortConfiguration.keys, PortConfiguration()),
        ].joined(separator: "\n\n") + "\n"
    }

    private static func section<Root>(
        _ title: String, _ about: String, _ keys: [ConfigurationKey<Root>], _ defaults: Root
    ) -> String {
        let rows = keys.map { key in
            let value = key.written(defaults)
            let shown = value.isEmpty ? "" : "`\(value)`"
            let type = key.placeholder.isEmpty ? "true or false" : key.placeholder.lowercased()
            return "| `\(key.path)`\(key.isLive ? " ↻" : "") | \(type) | \(shown) | \(key.help) |"
        }
        return "## \(title)\n\n\(about).\n\n| key | value | default | |\n|---|---|---|---|\n"
            + rows.joined(separator: "\n")
    }
}
