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

            The keys of a server, an agent and a forward. A key's flag has dashes for underscores: `proxy.bind_addr` is
            `--proxy.bind-addr`. Flags override the file. <!-- `make docs` generates this page. -->

                piko server --config.path server.yaml
                piko server --config.path server.yaml --config.check    # only checks it

            With `--config.expand-env`, piko replaces `$NAME` and `${NAME:-default}` with
            [environment variables or secret files](configuration-files.md). Durations are written as `10s`, `1m30s` or
            `250ms`. In a flag, a list is comma-separated. The column "value" has the placeholder from `--help`.

            Keys marked with ↻ take effect on SIGHUP, or with `--config.watch` when the file changes. So do the keys
            of a table headed "All keys reload". Other keys need a restart. If the file is invalid at a reload, the
            old configuration stays, and the log names the line and the key.
            """,
            section("Server", "Keys of `piko server`", ServerConfiguration.keys, ServerConfiguration()),
            section("Hosts", "Each element of `hosts`. All keys reload", HostConfiguration.keys, HostConfiguration()),
            section(
                "Access",
                """
                Each element of `access` and `serve`. All keys reload. A `serve` rule applies to agents instead of \
                clients. Its `allow` key accepts only SSO users, and it has no `preflight` key
                """, AccessRule.keys, AccessRule()),
            section(
                "Public ports", "Each element of a server's `ports`. All keys reload", PublicPort.keys, PublicPort()),
            section(
                "Tenants", "Each element of `upstream.tenants`. All keys reload",
                ServerConfiguration.tenant, TenantConfiguration()),
            section(
                "Agent", "`piko agent start` reads these keys from a file. `piko agent http` and the like take flags",
                AgentConfiguration.keys, AgentConfiguration()),
            section(
                "Listeners", "Each element of an agent's `listeners`. All keys reload",
                ListenerConfiguration.keys, ListenerConfiguration()),
            section(
                "Forward",
                """
                `piko forward start` reads these keys from a file. `piko forward` takes flags. The keys under `proxy`
                configure the [SOCKS5 proxy](../traffic/network-listeners.md). Its address also serves an HTTP API, \
                in which `PUT /ports` opens a local port to one target
                """, ForwardConfiguration.keys, ForwardConfiguration()),
            section(
                "Ports", "Each element of a forward's `ports`. All keys reload", PortConfiguration.keys,
                PortConfiguration()),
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
