// SPDX-License-Identifier: MIT
// Reads a Boolean as files, flags and environment variables spell it. Pure.

extension Bool {
    public init?(setting text: String) {
        switch text.lowercased() {
        case "true", "t", "1", "yes", "y", "on": self = true
        case "false", "f", "0", "no", "n", "off": self = false
        default: return nil
        }
    }
}
