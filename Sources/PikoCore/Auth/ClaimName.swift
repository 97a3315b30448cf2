// SPDX-License-Identifier: MIT
// The name of any claim of a token, as a key for a decoder. A plain value.

package struct ClaimName: CodingKey {
    package let stringValue: String
    package var intValue: Int? { nil }
    package init(stringValue: String) { self.stringValue = stringValue }
    package init?(intValue: Int) { nil }
}
