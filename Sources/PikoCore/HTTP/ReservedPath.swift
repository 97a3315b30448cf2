// SPDX-License-Identifier: MIT
// The paths on the proxy port that are reserved for the node itself. Pure functions.

/// `/_piko` and every path below it.
public enum ReservedPath {
    /// The prefix of the paths at which a client connects to a service. The protocol and the endpoint follow.
    private static let start = "/_piko/v1/"
    private static let connections = [ServiceProtocol.tcp, .udp].map { ($0, Array("\(start)\($0.rawValue)/".utf8)) }

    /// - Parameter service: tcp or udp.
    public static func path(to endpoint: String, service: ServiceProtocol) -> String {
        start + (service == .udp ? "udp/" : "tcp/") + PercentEncoding.pathSegment(endpoint)
    }

    private static let networkStart = Array("\(start)network/".utf8)

    /// The target is part of the path, so that an older server refuses it instead of connecting to another service.
    public static func path(to endpoint: String, target: NetworkTarget) -> String {
        "\(start)network/\(PercentEncoding.pathSegment(endpoint))/\(PercentEncoding.pathSegment("\(target)"))"
    }

    /// The parts of `/_piko/v1/network/{endpoint}/{host:port}`. nil for any other path.
    public static func parseNetworkPath(_ target: UnsafeRawBufferPointer) -> (endpoint: String, target: NetworkTarget)?
    {
        guard target.starts(with: networkStart) else { return nil }
        let rest = target.dropFirst(networkStart.count).prefix { $0 != UInt8(ascii: "?") }
        let parts = rest.split(separator: ByteClass.slash, omittingEmptySubsequences: false)
        guard parts.count == 2, let endpoint = decodeEndpoint(parts[0]), let text = PercentEncoding.decode(parts[1])
        else {
            return nil
        }
        return NetworkTarget(String(decoding: text, as: UTF8.self)).map { (endpoint, $0) }
    }

    /// The path at which a peer opens a session.
    public static let nodeSession = "/_piko/v1/node"

    /// Whether a service could read the path as a reserved one, such as `//_piko/x` or `/%5Fpiko/x`.
    public static func mayBeReserved(_ target: UnsafeRawBufferPointer) -> Bool {
        // Fast path: every spelling of a reserved path contains `_` or `%`.
        guard ByteClass.contains(target, UInt8(ascii: "_"), or: UInt8(ascii: "%")) else { return false }

        var segments = PathSegmentIterator(target)
        var depth = 0
        while let segment = segments.next() {
            if depth == 0, segment.isReserved { return true }
            depth = max(0, depth + segment.depth)
        }
        return false
    }

    /// Whether the request is a load balancer's health check. The upstream port answers it too.
    public static func isReadinessProbe(_ head: RequestHead) -> Bool {
        guard head.traits.method == .get || head.traits.method == .head else { return false }
        return head.pathAndQuery.prefix { $0 != UInt8(ascii: "?") }.elementsEqual("/_piko/ready".utf8)
    }

    public static func isPeerSessionPath(_ target: UnsafeRawBufferPointer) -> Bool {
        target.elementsEqual(nodeSession.utf8)
    }

    /// The endpoint of `/_piko/v1/tcp/{endpoint}`, or of such a path for `udp` or `network`. nil for any other path.
    public static func parseServicePath(_ target: UnsafeRawBufferPointer) -> (
        speaks: ServiceProtocol, endpoint: String
    )? {
        let path = target.prefix { $0 != UInt8(ascii: "?") }
        for (service, start) in connections where path.starts(with: start) {
            return decodeEndpoint(path.dropFirst(start.count)).map { (service, $0) }
        }
        return parseNetworkPath(target).map { (.network, $0.endpoint) }
    }

    private static func decodeEndpoint(_ segment: Slice<UnsafeRawBufferPointer>) -> String? {
        guard !segment.isEmpty, !segment.contains(UInt8(ascii: "/")) else { return nil }
        guard let name = PercentEncoding.decode(segment), name.count <= 256 else { return nil }
        return UntrustedText.hasControlCharacter(name) ? nil : String(validating: name, as: UTF8.self)
    }
}
