// SPDX-License-Identifier: MIT
// The files of the dashboard.

import PikoControl
import PikoRuntime

enum DashboardFiles {
    private static let names = [
        "pages.css", "icon.svg", "dashboard.css", "cluster.js", "dashboard.js", "details.js", "elements.js", "lists.js",
        "overview.js", "revocations.js", "sessions.js", "warnings.js",
    ]

    static var routes: [AdminRoute] { [route(at: [], to: "dashboard.html")] + names.map { route(at: [$0], to: $0) } }

    private static func route(at path: [String], to name: String) -> AdminRoute {
        AdminRoute(file: path) {
            WebFile.response(for: name, of: "PikoDiagnostics") ?? .error(404, message: "not found")
        }
    }
}
