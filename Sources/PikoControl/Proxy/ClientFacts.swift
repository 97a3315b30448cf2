// SPDX-License-Identifier: MIT
// What the policies may know about a client's request. Valid while its head is read.

import PikoCore
import PikoEngine

extension ClientConnection: RequestFacts {
    var head: RequestHead { proxy.head(of: self) }
    var site: Site { request.site }
    var isTCP: Bool { request.carries != .http }
    var isForwarded: Bool { request.isForwarded }
    var lacksTLS: Bool { isStranger && !isSecure && request.hasHead }
    var network: UInt64? { addressBehindProxy?.network ?? address.network }
    var clientAddress: NumericAddress? {
        if request.address == nil { request.address = readAddress() }
        return request.address
    }

    /// Who has sent the request, to check it again.
    var asker: Asker {
        var address = request.address
        if address == nil, isStranger, let peer = peerAddress, !proxy.settings.trustedProxies.contains(peer) {
            address = NumericAddress(peer)
        }
        return Asker(request.checked?.grant, from: address, isConnected: true)
    }

    /// Whether the policies have let the request in, and it has not ended.
    var isServed: Bool {
        let isOver = [.finishing, .over].contains(request.exchange.phase)
        return (state == .exchange || state == .leaving) && !isOver && !request.isPreflight && !request.endpoint.isEmpty
    }

    private func readAddress() -> NumericAddress? {
        let (proxies, fields) = (proxy.settings.trustedProxies, head.fields)
        // The node that forwarded the request has appended the address that it saw.
        if isForwarded { return proxies.client(of: nil, fields) }
        guard let peer = address.numeric else { return nil }
        if proxies.contains(peer) {
            // A load balancer that does not name its client speaks for anybody.
            let client = proxies.client(of: peer, fields)
            return client == peer ? nil : client
        }
        return fields.value(of: .xForwardedFor) == nil ? peer : nil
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

    var openPath: PlainPath? {
        get { request.openPath }
        set { request.openPath = newValue }
    }

    var filter: TunnelFilter {
        get { request.filter }
        set { request.filter = newValue }
    }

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
