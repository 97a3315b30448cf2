// SPDX-License-Identifier: MIT
// The files of the inspector's page and of the dashboard. They are part of the program and contain no data. A browser
// runs only these scripts, loads nothing from elsewhere, and treats everything that they insert as text.

internal import CPages
import PikoCore

/// The static files that the dashboard and the inspector share.
package enum WebFile {
    /// Header lines for a page and everything that it loads.
    package static let securityHeaders: EscapedHeadText = """
        cache-control: no-store\r
        content-security-policy: default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; \
        connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
        require-trusted-types-for 'script'; trusted-types 'none'\r
        cross-origin-opener-policy: same-origin\r
        cross-origin-resource-policy: same-origin\r
        referrer-policy: no-referrer\r
        x-content-type-options: nosniff\r

        """

    private static let mediaTypes = [
        ".css": "text/css", ".html": "text/html", ".js": "text/javascript", ".svg": "image/svg+xml",
    ]

    /// Returns a file that `CPages` lists, by its path below Sources.
    package static func content(at path: String) -> [UInt8]? {
        cpages_find(path).map { Array(String(cString: $0).utf8) }
    }

    /// Returns a file from the folder Web of a module, or one that all pages share.
    package static func response(for name: String, of module: String) -> HTTPResponse? {
        guard !name.utf8.contains(0), let type = mediaTypes.first(where: { name.hasSuffix($0.key) })?.value,
            let content = content(at: "\(module)/Web/\(name)") ?? content(at: "PikoRuntime/Web/\(name)")
        else { return nil }

        var answer = HTTPResponse(contentType: "\(type); charset=utf-8", body: content)
        answer.fields = securityHeaders
        return answer
    }
}
