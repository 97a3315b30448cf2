// SPDX-License-Identifier: MIT
// Gives PikoCore read access to the environment variables of this process. Any thread.

import PikoCore
import PikoEngine

extension ProxyEnvironment {
    /// The environment variables of this process.
    public static var process: ProxyEnvironment { ProxyEnvironment { Environment[$0] } }
}

extension ServerConnectionSettings {
    /// Takes the outbound proxy from the environment, and then applies the safety rule. Call it before any dial.
    public mutating func resolveRoute(isLogin: Bool = false) throws(ConfigurationError) {
        try takeProxy(from: .process)
        try checkSafety(on: .current, isLogin: isLogin)
    }
}
