// SPDX-License-Identifier: MIT
// What the policies may know about a client's request. Valid while its head is read.

import PikoCore
import PikoEngine
import PikoTokens

extension ClientConnection: RequestFacts {
    var head: RequestHead { proxy.head(of: self) }
    var resolution: Resolution { request.resolution }
    var site: Site { request.site }
    var isTCP: Bool { request.carries != .http }
    var isForwarded: Bool { request.isForwarded }
    var lacksTLS: Bool { kind.isExternal && !isSecure && request.hasHead }
    var client: ClientAddress { request.client }

    /// Who has sent the request, to check it again.
    var principal: Principal { Principal(request.checked?.grant, from: request.client.verified, isConnected: true) }

    /// Whether the policies have let the request in, and it has not ended.
    var isServed: Bool {
        let isOver = [.finishing, .over].contains(request.exchange.phase)
        return (state == .exchange || state == .leaving) && !isOver && !request.isPreflight && !request.endpoint.isEmpty
    }

    var findings: [PolicyFinding] {
        get { admission.findings }
        set { admission.findings = newValue }
    }

    var isRepeated: Bool { !findings.isEmpty || request.attempts.moves > 0 }

    var checked: CheckedToken? {
        get { request.checked }
        set { request.checked = newValue }
    }

    var user: String {
        get { request.user }
        set { request.user = newValue }
    }

    var isPreflight: Bool {
        get { request.isPreflight }
        set { request.isPreflight = newValue }
    }

    func excludeTCPServices(_ reason: TunnelFilter.Exclusion) { request.excludeTCPServices(reason) }

    var edits: RequestRewrite {
        get { proxy.edits ?? RequestRewrite() }
        set { proxy.edits = newValue }
        // Changes them in place.
        _modify {
            if proxy.edits == nil { proxy.edits = RequestRewrite() }
            yield &proxy.edits!
        }
    }
}
