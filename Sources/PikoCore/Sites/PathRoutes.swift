// SPDX-License-Identifier: MIT
// Path routes: shop/api is an endpoint of its own, and gets the requests for shop whose path is /api or below it. Nodes
// and agents read an ambiguous path with the same function. Pure.

extension EndpointName {
    /// The endpoint that the name belongs to: "shop" for "shop/api", and for "shop".
    public static func withoutRoute(_ name: String) -> String {
        String(name.utf8.prefix { $0 != ByteClass.slash }) ?? name
    }

    /// The path of a route without its first slash: "api" for "shop/api". Empty for a whole endpoint.
    public static func routePath(of name: String) -> String {
        guard let slash = name.utf8.firstIndex(of: ByteClass.slash) else { return "" }
        return String(name[slash...].dropFirst())
    }

    /// Whether a route equals another one, or is below it. Only whole segments match.
    static func isRoute(_ part: String, within other: String) -> Bool {
        part.utf8.starts(with: other.utf8)
            && [nil, ByteClass.slash].contains(part.utf8.dropFirst(other.utf8.count).first)
    }
}

/// The path of a request as services read it, whatever its spelling: `/%61pi`, `//api` and `/x/../api` are `/api`.
struct NormalizedPath {
    /// The decoded segments, each with the offset in the target at which the next one begins.
    private var segments: [(name: [UInt8], next: Int)] = []

    /// - Parameter target: a request target, with or without a query.
    init(_ target: UnsafeRawBufferPointer) {
        var all = PathSegmentIterator(target)
        var name: [UInt8] = []
        while let segment = all.next({ name.append($0) }) {
            switch segment.depth {
            case 1: segments.append((name, all.position))
            case -1: _ = segments.popLast()
            default: if !segments.isEmpty { segments[segments.count - 1].next = all.position }
            }
            name = []
        }
    }

    var names: [[UInt8]] { segments.map(\.name) }

    /// The offset in the target after a route and its following slashes; nil if the path is not in this route.
    func offset(afterRoute part: String) -> Int? {
        let names = part.utf8.split(separator: ByteClass.slash)
        guard let last = names.indices.last, names.count <= segments.count,
            zip(names, segments).allSatisfy({ $0.elementsEqual($1.name) })
        else { return nil }
        return segments[last].next
    }
}

extension RequestHead {
    /// The length of the target's prefix that spells a route, with its following slashes; 0 if it is not in this route.
    public func prefixLength(ofRoute part: String) -> Int { NormalizedPath(pathAndQuery).offset(afterRoute: part) ?? 0 }
}

/// The path routes that this node knows, by endpoint.
struct PathRouteTable: Sendable {
    enum RouteSource: Sendable {
        /// An agent serves the route on this node (`here`) or on a peer (`elsewhere`).
        case here, elsewhere
        /// The route has lost its last agent. Its requests must not fall back to the endpoint's agent.
        case past
    }

    /// The routes of one endpoint.
    private struct EndpointRoutes: Sendable {
        /// Why each route is known.
        var sources: [String: Set<RouteSource>] = [:]
        /// The keys of `sources`, sorted by the bytes of their paths, so that the routes below a path are adjacent.
        var ordered: [String] = []

        mutating func updateRoute(_ name: String, sources new: Set<RouteSource>) {
            // Swift treats canonically equivalent Unicode strings as equal even if their bytes differ. The order
            // depends on the bytes, so look up the position with the stored key.
            if let index = sources.index(forKey: name) {
                if new.isEmpty { ordered.remove(at: insertionIndex(of: sources.keys[index])) }
            } else if !new.isEmpty {
                ordered.insert(name, at: insertionIndex(of: name))
            }
            sources[name] = new.isEmpty ? nil : new
            assert(ordered.count == sources.count, "`ordered` has each key once")
        }

        /// The routes below an endpoint or a route.
        func routes(below name: String) -> ArraySlice<String> {
            if EndpointName.routePath(of: name).isEmpty { return ordered[...] }
            // "0" is the byte after "/".
            return ordered[insertionIndex(of: name + "/")..<insertionIndex(of: name + "0")]
        }

        /// The number of names that precede this one.
        private func insertionIndex(of name: String) -> Int {
            let path = Array(name.utf8.drop { $0 != ByteClass.slash })
            var range = ordered.indices
            while !range.isEmpty {
                let middle = range.lowerBound + range.count / 2
                var other = ordered[middle]
                let isBehind = other.withUTF8 { $0.drop { $0 != ByteClass.slash }.lexicographicallyPrecedes(path) }
                range = isBehind ? (middle + 1)..<range.upperBound : range.lowerBound..<middle
            }
            return range.lowerBound
        }
    }

    /// Keyed by the endpoint without a route.
    private var names: [String: EndpointRoutes] = [:]
    /// Routes with a restrictive access rule. Requests for such a route never fall back to the agent of the whole
    /// endpoint, even if no agent serves the route.
    private var closed = EndpointPatternIndex<EndpointRoutePattern>([]) { _ in [] }

    /// Returns whether anything changed.
    mutating func updateRouteSource(_ name: String, source: RouteSource, isKnown: Bool) -> Bool {
        guard !EndpointName.routePath(of: name).isEmpty else { return false }
        let whole = EndpointName.withoutRoute(name)

        var sources = names[whole]?.sources[name] ?? []
        guard sources.contains(source) != isKnown else { return false }
        if isKnown { sources.insert(source) } else { sources.remove(source) }
        names[whole, default: EndpointRoutes()].updateRoute(name, sources: sources)
        if names[whole]?.sources.isEmpty == true { names[whole] = nil }
        return true
    }

    mutating func setRestrictedRoutes(from rules: [AccessRule]) {
        let scopes = rules.filter { !$0.allowsEveryone }.flatMap {
            $0.endpoints.compactMap { EndpointRoutePattern($0) }
        }
        closed = EndpointPatternIndex(scopes.filter { !$0.part.isEmpty }) { [$0.endpoints] }
    }

    /// Whether any route has, or recently had, an agent.
    var areServed: Bool { !names.isEmpty }

    /// The routes of an endpoint, the longest first. For a route, those below it.
    /// - Parameter host: the host name's label that selected the endpoint. Routes under that spelling count too.
    func routes(of endpoint: String, host: String? = nil) -> [String] {
        if names.isEmpty, closed.all.isEmpty { return [] }
        let whole = EndpointName.withoutRoute(endpoint)
        let part = EndpointName.routePath(of: endpoint)
        let lower = whole.lowercased()

        let ruled = closed.candidates(for: lower).filter { $0.endpoints.matches(lower) }.map { "\(whole)/\($0.part)" }
        // Routes that are spelled like the host name take precedence for all paths below them.
        let exact = host.flatMap { $0 == whole ? nil : names[$0]?.ordered } ?? []
        let own = (ruled + (names[whole]?.routes(below: endpoint) ?? [])).filter { name in
            !exact.contains {
                EndpointName.isRoute(EndpointName.routePath(of: name), within: EndpointName.routePath(of: $0))
            }
        }

        let below = (own + exact).filter {
            part.isEmpty || $0 != endpoint && EndpointName.isRoute(EndpointName.routePath(of: $0), within: part)
        }
        return Set(below).sorted { ($0.utf8.count, $0) > ($1.utf8.count, $1) }
    }
}
