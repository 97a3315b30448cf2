// SPDX-License-Identifier: MIT
// Serves a short page at the bare name of `domain`, which no agent can serve. Users also log in at that name.

import PikoCore
import PikoProxy

struct HomePagePolicy: Policy {
    private let domain: String

    init?(_ domain: String) {
        guard !domain.isEmpty else { return nil }
        self.domain = domain.lowercased()
    }

    func decide(about request: any PolicyInput) -> PolicyDecision {
        guard !request.isForwarded, request.site.loginRole == .home else { return .pass }

        let path = request.head.pathAndQuery.prefix { $0 != UInt8(ascii: "?") }
        // Forwards use these paths, which later phases serve.
        if path.starts(with: "/_piko/v1/".utf8) { return .pass }
        guard path.elementsEqual("/".utf8) else { return .refuse(.notFound) }

        var response = LocalResponse(status: 200)
        response.document = HomePage.html(domain: domain)
        response.lines = HomePage.lines
        return .answer(response)
    }
}
