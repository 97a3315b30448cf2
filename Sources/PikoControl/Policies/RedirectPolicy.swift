// SPDX-License-Identifier: MIT
// `proxy.redirect_addr`: clients that speak HTTP without TLS are sent to the same page with HTTPS, if its name belongs
// to this server.

import PikoCore
import PikoProxy

struct RedirectPolicy: Policy {
    /// The end of the host, such as ":8443". Empty for the usual port.
    private let port: String

    init?(_ proxy: ProxyConfiguration) {
        guard proxy.redirectAddr != nil else { return nil }
        let number = proxy.publicURL?.port ?? proxy.bindAddr.port
        port = number == 443 ? "" : ":\(number)"
    }

    func decide(about request: any RequestFacts) -> PolicyDecision {
        guard request.lacksTLS else { return .pass }
        if request.site.isForeign { return .refuse(.unknownHost) }
        let head = request.head
        guard !request.site.host.isEmpty else { return .refuse(.missingEndpoint) }
        // Browsers turn other requests into GET after a 301, and devices may know nothing else.
        let isRead = head.traits.method == .get || head.traits.method == .head
        var response = ErrorResponse(isRead ? 301 : 308, "HTTPS required")
        let path = String(decoding: head.pathAndQuery, as: UTF8.self)
        let start = path.hasPrefix("/") ? "" : "/"
        response.lines = "location: https://\(request.site.host)\(port)\(start)\(path)\r\n"
        return .answer(response)
    }
}
