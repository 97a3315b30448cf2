// SPDX-License-Identifier: MIT
// Checks the target of `X-Accel-Redirect`. nginx requests it with the client's credentials, so a service could use them
// at piko's own routes, which reach other tenants. Pure.

enum InternalRedirect {
    /// Each proxy on the way may decode the target once. One that is encoded more often is refused.
    private static let maxDecodings = 4

    /// Whether any reading of the target is below `/_piko` or `/piko/v1`.
    static func mayReachOwnRoutes(_ target: UnsafeRawBufferPointer) -> Bool {
        var path = Array(target.prefix { $0 != UInt8(ascii: "?") })
        for _ in 0..<maxDecodings {
            if path.withUnsafeBytes(isOwnRoute) { return true }

            let decoded = PercentEncoding.decodeLeniently(path)
            if decoded == path { return false }
            path = decoded
        }
        return true
    }

    private static func isOwnRoute(_ path: UnsafeRawBufferPointer) -> Bool {
        var segments = PathSegmentIterator(path)
        var names: [String] = []
        var name: [UInt8] = []
        var hasParentSegment = false
        while let segment = segments.next({ name.append(TokenList.lower($0)) }) {
            if segment.depth > 0 { names.append(String(decoding: name, as: UTF8.self)) }
            if segment.depth < 0 { hasParentSegment = true }
            name.removeAll(keepingCapacity: true)
        }

        // Proxies disagree about what `..` removes, so any segment may become the first.
        if hasParentSegment { return names.contains("_piko") || names.contains("piko") && names.contains("v1") }

        // An ingress may serve piko below a path prefix.
        if zip(names, names.dropFirst()).contains(where: { $0 == "_piko" && $1 == "v1" }) { return true }

        // The path of a URL follows its scheme and host.
        let pathStart = names.first?.last == ":" ? 2 : path.starts(with: "//".utf8) ? 1 : 0
        return [names[...], names.dropFirst(pathStart)].contains {
            $0.first == "_piko" || $0.starts(with: ["piko", "v1"])
        }
    }
}
