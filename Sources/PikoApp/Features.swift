// SPDX-License-Identifier: MIT
// The one list of the server's optional features.

import PikoControl
import PikoTenants

enum Features {
    static let server: FeatureList = [
        LoginFeature.self,
        TenantsFeature.self,
    ]
}
