// SPDX-License-Identifier: MIT
// The files of the dashboard.

import PikoControl
import PikoCore
import PikoRuntime

enum DashboardFiles {
    private static let names = [
        "pages.css", "icon.svg", "dashboard.css", "cluster.js", "dashboard.js", "details.js", "elements.js", "lists.js",
        "overview.js", "revocations.js", "sessions.js", "warnings.js",
    ]

    static var routes: [AdminRoute] {
        [route(at: [], to: "dashboard.html"), AdminRoute(file: ["messages.js"], makeMessagesModule)]
            + names.map { route(at: [$0], to: $0) }
    }

    /// The catalogue's sentences, as a JavaScript module.
    private static func makeMessagesModule() -> HTTPResponse {
        func map(_ entries: [Message]) -> String {
            "new Map(\(JSONValue.list(entries.map { .list([.text($0.text), .text($0.sentence)]) }).text))"
        }

        let text = """
            export const logSentences = \(map(Message.log));
            export const errorSentences = \(map(Message.errors.filter(\.isUnclear)));
            """
        var response = HTTPResponse(contentType: "text/javascript; charset=utf-8", body: Array(text.utf8))
        response.fields = WebFile.securityHeaders
        return response
    }

    private static func route(at path: [String], to name: String) -> AdminRoute {
        AdminRoute(file: path) {
            WebFile.response(for: name, of: "PikoDiagnostics") ?? .error(404, message: "not found")
        }
    }
}
