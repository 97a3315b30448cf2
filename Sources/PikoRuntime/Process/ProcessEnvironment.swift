// SPDX-License-Identifier: MIT
// Gives PikoCore read access to the environment variables of this process. Any thread.

import FoundationEssentials
import PikoCore

extension ProxyEnvironment {
    /// The environment variables of this process.
    public static var process: ProxyEnvironment { ProxyEnvironment { ProcessInfo.processInfo.environment[$0] } }
}
