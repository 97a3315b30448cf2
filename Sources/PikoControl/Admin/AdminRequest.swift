// SPDX-License-Identifier: MIT
// A request to the admin port, with its caller. A plain value, any thread.

import PikoCore
import PikoRuntime

package struct AdminRequest: Sendable {
    /// The first path segments of the routes that always need a token, even to read.
    static let privilegedRoots = ["revoked", "names", "routes", "dismissed"]

    var http: HTTPRequest
    /// Whether another node has forwarded the request.
    var isForwarded = false
    /// The authenticated operator; nil if the port requires no token.
    package var caller: AdminCaller?
    /// What the caller must be allowed to do; nil if the request needs no token.
    var action: AdminAction?

    package var method: KnownMethod { http.method }
    package var path: [String] { http.path }
    package var query: QueryFields { http.query }
    package var isCreateOnly: Bool { http.isCreateOnly }
    package var body: [UInt8]? { http.body }
    package var credentials: [(name: String, value: String)] { http.credentials }

    /// Whether the request changes something, or reads below `privilegedRoots`. It then always needs a token.
    var isPrivileged: Bool { Self.privilegedRoots.contains(path.first ?? "") || action != .read && action != nil }
}

extension AdminRequest {
    /// A GET request for a peer.
    init(_ target: String, caller: AdminCaller?, credentials: [(name: String, value: String)]) {
        http = HTTPRequest(target)
        http.credentials = credentials
        self.caller = caller
    }
}

extension HTTPRequest {
    /// The id of the node that should answer, from `?forward=`.
    var targetNode: String? { query["forward"] }
}

/// The host names that an admin port answers to.
struct AdminHostAllowlist {
    let names: ServedHosts
    /// Whether the host check also applies to `/metrics`. On a port with authentication and no configured host names,
    /// scrapers may send any `Host`.
    let coverMetrics: Bool

    /// Whether the request's host name is accepted. Load balancers may send health checks with any name.
    func accepts(_ host: UnsafeRawBufferPointer, for request: HTTPRequest) -> Bool {
        request.targetNode == nil && (request.isHealthCheck || !coverMetrics && request.isMonitoring)
            || names.contains(host)
    }
}
