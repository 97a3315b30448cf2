// SPDX-License-Identifier: MIT
// Finds the route of a request. Pure.

import PikoCore

/// The methods and the path that a route matches.
package struct RoutePattern {
    /// The allowed methods. GET includes HEAD.
    let methods: [KnownMethod]
    /// The segments of the path. `*` matches any segment, and a final `**` any number of them.
    let path: [String]
    /// Maximum size of the body of a PUT or POST request. With 0, no body is read.
    var maxBody = 0
    /// Whether a trailing slash counts as an empty segment. `/tenants/` then matches `/tenants/*`, not `/tenants`.
    var matchesEmptySegment = false

    package init(_ methods: [KnownMethod], path: [String], maxBody: Int = 0, matchesEmptySegment: Bool = false) {
        self.methods = methods
        self.path = path
        self.maxBody = maxBody
        self.matchesEmptySegment = matchesEmptySegment
    }

    fileprivate func matches(path other: [String]) -> Bool {
        let count = path.last == "**" ? path.count - 1 : Int.max
        return path.prefix(count).elementsEqual(other.prefix(count)) { $0 == "*" || $0 == $1 }
    }

    fileprivate func allows(_ method: KnownMethod) -> Bool {
        methods.contains(method) || method == .head && methods.contains(.get)
    }
}

/// Maps requests to handlers. If several routes match, the first one wins.
package struct RouteTable<Handler> {
    package typealias Route = (pattern: RoutePattern, handler: Handler)

    enum Match {
        case route(RoutePattern, Handler)
        case methodNotAllowed(allowed: [KnownMethod])
    }

    var routes: [Route] = []
    /// Handles GET and HEAD requests whose path matches no route.
    let fallback: Handler

    package init(_ routes: [Route] = [], fallback: Handler) {
        self.routes = routes
        self.fallback = fallback
    }

    /// Finds the request's route. Appends an empty segment to its path if a route counts a final slash as one.
    func match(_ request: inout HTTPRequest) -> Match {
        let padded = request.path + [""]
        if request.target.utf8.prefix(while: { $0 != UInt8(ascii: "?") }).last == UInt8(ascii: "/"),
            routes.contains(where: { $0.pattern.matchesEmptySegment && $0.pattern.matches(path: padded) })
        {
            request.path = padded
        }

        var found = routes.filter { $0.pattern.matches(path: request.path) }
        if found.isEmpty { found = [(RoutePattern([.get, .head], path: ["**"]), fallback)] }
        guard let route = found.first(where: { $0.pattern.allows(request.method) }) else {
            return .methodNotAllowed(allowed: found.flatMap(\.pattern.methods))
        }
        return .route(route.pattern, route.handler)
    }
}
