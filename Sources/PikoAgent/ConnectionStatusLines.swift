// SPDX-License-Identifier: MIT
// The first details of `piko agent status` and `piko forward status`. Reads the token file.

import PikoClient
import PikoCore
import PikoRuntime

extension ServerConnectionSettings {
    var statusLines: [String] {
        guard let expiry = UnverifiedToken(of: self).expiry else { return ["server \(url)"] }
        return ["server \(url)", "token \(WallTime.now < expiry ? "expires" : "expired") at \(ISO8601.format(expiry))"]
    }
}
