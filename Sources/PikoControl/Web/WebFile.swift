// SPDX-License-Identifier: MIT
// The files of the inspector's page and of the dashboard. They are part of the program and contain no data. A browser
// runs only these scripts, loads nothing from elsewhere, and treats everything that they insert as text.

import PikoCore

/// The files that a browser loads before it has any data.
enum WebFile {
    enum Page { case inspector, dashboard }

    /// Header lines for a page and everything that it loads.
    static let protection = """
        cache-control: no-store\r
        content-security-policy: default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; \
        connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
        require-trusted-types-for 'script'; trusted-types 'none'\r
        cross-origin-opener-policy: same-origin\r
        cross-origin-resource-policy: same-origin\r
        referrer-policy: no-referrer\r
        x-content-type-options: nosniff\r

        """

    /// Returns nil if the path is not one of a page's files.
    static func answer(to path: [String], page: Page) -> HTTPResponse? {
        switch (path, page) {
        case ([], .inspector): file("text/html", PackageResources.inspector_html)
        case (["inspector.css"], .inspector): file("text/css", PackageResources.inspector_css)
        case ([], .dashboard): file("text/html", PackageResources.dashboard_html)
        case (["dashboard.js"], .dashboard): file("text/javascript", PackageResources.dashboard_js)
        case (["elements.js"], .dashboard): file("text/javascript", PackageResources.elements_js)
        case (["fleet.js"], .dashboard): file("text/javascript", PackageResources.fleet_js)
        case (["warnings.js"], .dashboard): file("text/javascript", PackageResources.warnings_js)
        case (["pages.css"], _): file("text/css", PackageResources.pages_css)
        case (["icon.svg"], _): file("image/svg+xml", PackageResources.icon_svg)
        default:
            page == .inspector && path.count == 1
                ? scripts[path[0]].map { file("text/javascript", $0()) } : nil
        }
    }

    /// The scripts of the inspector.
    private static let scripts: [String: @Sendable () -> [UInt8]] = [
        "inspector.js": { PackageResources.inspector_js }, "agent.js": { PackageResources.agent_js },
        "bodies.js": { PackageResources.bodies_js }, "compare.js": { PackageResources.compare_js },
        "copies.js": { PackageResources.copies_js }, "difference.js": { PackageResources.difference_js },
        "edit.js": { PackageResources.edit_js }, "exchange.js": { PackageResources.exchange_js },
        "json.js": { PackageResources.json_js }, "messages.js": { PackageResources.messages_js },
        "secrets.js": { PackageResources.secrets_js }, "signatures.js": { PackageResources.signatures_js },
        "text.js": { PackageResources.text_js },
    ]

    private static func file(_ type: String, _ content: [UInt8]) -> HTTPResponse {
        var answer = HTTPResponse(contentType: "\(type); charset=utf-8", body: content)
        answer.fields = protection
        return answer
    }
}
