// SPDX-License-Identifier: MIT
// `connect.name`, the label that an agent's owner gives to its machine. Pure.

public enum AgentLabel {
    public static let maxLength: Int = 64

    public static func isValid(_ text: String) -> Bool {
        text.unicodeScalars.count <= maxLength && !UntrustedText.hasControlCharacter(text.utf8)
    }

    /// Returns an empty label for an invalid value, which is no reason to refuse a tunnel.
    static func parse(fieldValue: String) -> String {
        let text: String? = PercentEncoding.decode(fieldValue.utf8).flatMap { String(validating: $0, as: UTF8.self) }
        return text.flatMap { isValid($0) ? $0 : nil } ?? ""
    }
}
