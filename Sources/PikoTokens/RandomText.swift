// SPDX-License-Identifier: MIT
// Unguessable text for URLs and cookies. Any thread.

import PikoCore

package enum RandomText {
    /// 128 bits as Base64url.
    package static func make() -> String { Base64URL.encode(bytes(16)) }

    package static func bytes(_ count: Int) -> [UInt8] {
        var system = SystemRandomNumberGenerator()
        return (0..<count).map { _ in .random(in: .min ... .max, using: &system) }
    }
}
