// SPDX-License-Identifier: MIT
// Which hosts mean this machine or all of its interfaces. Pure; names are never resolved.

/// Classifies a host as users write it: a name, or an address without brackets.
public enum HostClassifier {
    /// Whether a socket bound to this host accepts connections on all interfaces.
    public static func isWildcard(_ host: String) -> Bool { host == "" || host == "0.0.0.0" || host == "::" }

    /// `localhost` or any loopback address.
    public static func isLoopback(_ host: String) -> Bool {
        host == "localhost" || NumericAddress(host)?.isLoopback ?? false
    }

    /// A loopback address, `localhost`, or a name below it (RFC 6761 6.3).
    public static func isLocalName(_ host: String) -> Bool {
        isLoopback(host) || ".\(host.lowercased())".hasSuffix(".localhost")
    }

    /// `localhost` or one of the two addresses that it resolves to.
    public static func isLocalhost(_ host: String) -> Bool {
        host == "localhost" || host == "127.0.0.1" || host == "::1"
    }

    /// Whether a socket bound to this host accepts connections to `localhost`.
    public static func isWildcardOrLocalhost(_ host: String) -> Bool { isWildcard(host) || isLocalhost(host) }
}
