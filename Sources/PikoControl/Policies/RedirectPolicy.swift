// SPDX-License-Identifier: MIT
// `proxy.redirect_addr`: redirects plain HTTP requests to HTTPS, if their host name belongs to this server.

import PikoCore
import PikoProxy

struct RedirectPolicy: Policy {
    /// The port suffix of the target URL, such as ":8443". Empty for port 443.
    private let port: String

    init?(_ proxy: ProxyConfiguration) {
        guard proxy.redirectAddr != nil else { return nil }
        let number = proxy.publicURL?.port ?? proxy.bindAddr.port
        port = number == 443 ? "" : ":\(number)"
    }

    func decide(about request: any PolicyInput) -> PolicyDecision {
        guard request.lacksTLS else { return .pass }
        if request.site.isForeign { return .refuse(.unknownHost) }
        let head = request.head
        guard !request.site.host.isEmpty else { return .refuse(.missingEndpoint) }

        // After a 301, browsers turn other methods into GET. Reads still get a 301, because devices may not know 308.
        let isRead = head.traits.method == .get || head.traits.method == .head
        var response = LocalResponse(status: isRead ? 301 : 308)
        let path = String(decoding: head.pathAndQuery, as: UTF8.self)
        let start = path.hasPrefix("/") ? "" : "/"
        response.lines = "location: https://\(request.site.host)\(port)\(start)\(path)\r\n"
        return .answer(response)
    }
}
