// SPDX-License-Identifier: MIT
// The files of the inspector's page.

import PikoRuntime

enum InspectorFiles {
    /// Returns nil if the path is not one of the files.
    static func response(to path: [String]) -> HTTPResponse? {
        path.count > 1 ? nil : WebFile.response(for: path.first ?? "inspector.html", of: "PikoInspector")
    }
}
