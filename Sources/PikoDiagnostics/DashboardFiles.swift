// SPDX-License-Identifier: MIT
// The files of the dashboard.

import PikoControl
import PikoRuntime

enum DashboardFiles {
    static var routes: [FeatureRoute] {
        [
            FeatureRoute(file: []) { WebFile.response("text/html", PackageResources.dashboard_html) },
            FeatureRoute(file: ["pages.css"]) { WebFile.styles },
            FeatureRoute(file: ["icon.svg"]) { WebFile.icon },
            FeatureRoute(file: ["dashboard.js"]) { script(PackageResources.dashboard_js) },
            FeatureRoute(file: ["elements.js"]) { script(PackageResources.elements_js) },
            FeatureRoute(file: ["fleet.js"]) { script(PackageResources.fleet_js) },
            FeatureRoute(file: ["warnings.js"]) { script(PackageResources.warnings_js) },
        ]
    }

    private static func script(_ text: [UInt8]) -> HTTPResponse { WebFile.response("text/javascript", text) }
}
