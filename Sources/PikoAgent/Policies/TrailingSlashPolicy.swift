// SPDX-License-Identifier: MIT
// Redirects /code to /code/ for a listener with `strip_path`. The service cannot do that itself, because it sees / for
// both. Without the slash, a browser resolves relative links outside the route.

import PikoCore
import PikoProxy

struct TrailingSlashPolicy: Policy {
    private let route: String

    init?(_ listener: ListenerConfiguration) {
        guard !listener.strippedPath.isEmpty else { return nil }
        route = "/\(listener.strippedPath)"
    }

    func decide(about request: any PolicyInput) -> PolicyDecision {
        let target = request.head.pathAndQuery
        let path = target.prefix { $0 != UInt8(ascii: "?") }
        guard path.elementsEqual(route.utf8), request.head.opensPage else { return .pass }

        // Browsers would cache a 301 beyond the life of the route.
        var response = LocalResponse(status: 302)
        response.lines = "location: \(route)/\(String(decoding: target[path.endIndex...], as: UTF8.self))\r\n"
        return .answer(response)
    }
}
