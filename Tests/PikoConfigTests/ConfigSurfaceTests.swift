// SPDX-License-Identifier: MIT
// No two keys are the same, and the help shows their defaults. ConfigurationPageTests fails if a key is added or
// removed, or changes whether it reloads.

@testable import PikoConfig
import PikoCore
import Testing

struct ConfigSurfaceTests {
    @Test("keys: each has its own name")
    func unique() {
        let tables: [[String]] = [
            ServerConfiguration.keys.map(\.path), AgentConfiguration.keys.map(\.path),
            ListenerConfiguration.keys.map(\.path), ForwardConfiguration.keys.map(\.path),
            BenchConfiguration.keys.map(\.path),
        ]
        for paths in tables { #expect(Set(paths).sorted() == paths.sorted()) }
    }

    @Test("defaults: as documented")
    func defaults() {
        let help = FlagHelp.text(ServerConfiguration.keys, defaults: ServerConfiguration()).split(
            whereSeparator: \.isWhitespace
        ).joined(separator: " ")
        for (flag, value) in [
            ("proxy.bind-addr ADDRESS", ":8000"), ("upstream.bind-addr ADDRESS", ":8001"),
            ("admin.bind-addr ADDRESS", ":8002"),
            ("proxy.timeout DURATION", "5m"),
            ("proxy.http.read-timeout DURATION", "0"),
            ("proxy.http.read-header-timeout DURATION", "10s"), ("proxy.http.idle-timeout DURATION", "5m"),
            ("proxy.http.max-header-bytes NUMBER", "1048576"), ("upstream.rebalance.shed-rate NUMBER", "0.005"),
            ("proxy.limits.connections NUMBER", "100000"), ("proxy.limits.connections-per-ip NUMBER", "0"),
            ("proxy.limits.requests-per-second-per-ip NUMBER", "0"), ("upstream.limits.sessions NUMBER", "100000"),
            ("upstream.limits.streams-per-session NUMBER", "16384"), ("cluster.join-timeout DURATION", "1m"),
            ("cluster.abort-if-join-fails", "true"), ("cluster.gossip.interval DURATION", "100ms"),
            ("cluster.gossip.max-packet-size NUMBER", "1200"), ("grace-period DURATION", "1m"),
            ("engine.loops NUMBER", "0"),
        ] {
            #expect(help.contains("--\(flag) (default: \(value))"), "\(flag)")
        }
    }

    @Test("keys: every flag can read back the value that it shows")
    func roundTrip() throws {
        try roundTrip(ServerConfiguration.keys, ServerConfiguration())
        try roundTrip(AgentConfiguration.keys, AgentConfiguration())
        try roundTrip(ForwardConfiguration.keys, ForwardConfiguration())
        try roundTrip(BenchConfiguration.keys, BenchConfiguration())
        try roundTrip(ListenerConfiguration.httpFlags, ListenerConfiguration())
    }

    private func roundTrip<Root: Equatable>(_ keys: [ConfigurationKey<Root>], _ defaults: Root) throws {
        let help = FlagHelp.text(keys, defaults: defaults)
        let shown = help.split(separator: "\n").filter { $0.hasPrefix("  --") && $0.contains("(default: ") }
        #expect(!shown.isEmpty)
        for line in shown {
            let words = line.split(separator: " ")
            let value = try #require(line.split(separator: "(default: ").last?.split(separator: ")").first)
            var root = defaults
            try FlagReader(keys).apply(try FlagReader(keys).split(["\(words[0])=\(value)"]), to: &root)
            #expect(root == defaults, "\(line)")
        }
    }
}
