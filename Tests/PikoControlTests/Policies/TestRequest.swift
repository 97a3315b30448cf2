// SPDX-License-Identifier: MIT
// A request for policies, without a connection.

import PikoCore

@testable import PikoControl

final class TestRequest: RequestFacts {
    let head = RequestHead()
    let resolution: Resolution
    let isTCP: Bool
    let isForwarded: Bool
    var findings: [PolicyFinding] = []
    var checked: CheckedToken?
    var user = ""
    var isPreflight = false
    var edits = RequestRewrite()
    private(set) var reachesTCPServices = true

    /// - Parameter line: the method and the target.
    init(
        _ line: String, host: String, _ fields: [String], _ configuration: ServerConfiguration, isTCP: Bool = false,
        isForwarded: Bool = false
    ) {
        let text = (["\(line) HTTP/1.1", "Host: \(host)"] + fields + ["", ""]).joined(separator: "\r\n")
        let fault = Array(text.utf8).withUnsafeBytes { [head] in head.parse($0) }
        precondition(fault == nil, "invalid head: \(text)")
        var sites = SiteTable()
        sites.configure(configuration)
        let site = sites.site(of: RequestNames(head, isForwarded: isForwarded)).exact
        resolution = isTCP ? Resolution(.tcp, at: site, mustBeDeclared: false) : Resolution(head, at: site)
        self.isTCP = isTCP
        self.isForwarded = isForwarded
    }

    var site: Site { resolution.site }
    var lacksTLS: Bool { false }
    var client: ClientAddress { .unknown }
    var isRepeated: Bool { !findings.isEmpty }

    func excludeTCPServices(_ reason: TunnelFilter.Exclusion) { reachesTCPServices = false }
}
