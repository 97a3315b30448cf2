// SPDX-License-Identifier: MIT
// The one list of the server's optional features.

import PikoControl
import PikoTenants

enum Features {
    static var server: FeatureList {
        let tenants: FeatureList.Factory = { TenantsFeature(host: $0) }
        return FeatureList([(name: TenantsFeature.name, make: tenants)])
    }
}
