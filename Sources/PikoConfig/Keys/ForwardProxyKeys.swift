// SPDX-License-Identifier: MIT
// The keys of a forward's `proxy.*`, and their check.

import PikoCore

extension ForwardProxyConfiguration {
    static var keys: [ConfigurationKey<Self>] {
        [
            .init(
                "addr", \.addr, .text,
                """
                Listen address of a SOCKS5 and HTTP proxy: a port, host:port or unix:/path. Its clients reach \
                the networks behind 'piko agent network'.
                """),
            .init("password", \.password, .token, "Password for proxy.addr. Default: generated in proxy.state_dir.")
                .live(),
            .init("password_file", \.passwordFile, .path, "File with the value of proxy.password.").live(),
            .init(
                "state_dir", \.stateDir, .folder,
                """
                Directory for the generated password and for the list of ports opened with PUT /ports. Default: \
                ~/.local/state/piko.
                """),
            .init(
                "port_range", \.portRange, portRangeType,
                "Local ports that the proxy's HTTP API (PUT /ports) may open."),
            .init(
                "max_connections", \.maxConnections, .integer(1...1_000_000),
                "Maximum total connections through proxy.addr and the ports opened with PUT /ports."),
        ]
    }

    private static var portRangeType: ValueType<ClosedRange<UInt16>> {
        ValueType(
            "PORTS", "a range such as 20000-29999", read: { HostPort.ports($0[...]) },
            write: { "\($0.lowerBound)-\($0.upperBound)" })
    }

    func validate(against connect: ForwardConnectConfiguration) throws(ConfigurationError) {
        if !addr.isEmpty, listen == nil {
            throw .expected("a port, host:port or unix:/path", at: "proxy.addr", got: addr)
        }
        if !password.isEmpty, !passwordFile.isEmpty {
            throw ConfigurationError("proxy.password_file: cannot be combined with proxy.password")
        }
        if password.isEmpty ? !passwordFile.isEmpty && passwordFile == connect.tokenFile : password == connect.token {
            throw ConfigurationError("proxy.password: expected a separate password, not the token")
        }
    }
}
