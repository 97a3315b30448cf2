// SPDX-License-Identifier: MIT
// The identifier of a request in `x-request-id`, by which the logs of nodes, agents and services can be compared. Pure.

/// Reads and creates request ids.
public enum RequestID {
    private static let longest = 128

    /// Returns the id that a request carries. nil if it has none, or one that is not 1 to 128 letters, digits and
    /// `-_.:/+=@`. Such ids need no escaping in logs, JSON and HTML.
    public static func read(_ fields: HeadFields) -> String? {
        guard let value = fields.value(of: .xRequestID), (1...longest).contains(value.count) else { return nil }
        for byte in value where !ByteClass.isRequestID(byte) { return nil }
        return String(decoding: value, as: UTF8.self)
    }

    /// Creates an id of 15 letters and digits, which a String stores without an allocation.
    public static func new(_ random: UInt64, _ more: UInt64) -> String {
        let letters = ("abcdefghijklmnopqrstuvwxyz234567" as StaticString).utf8Start
        return String(unsafeUninitializedCapacity: 15) {
            for index in 0..<12 { $0[index] = letters[Int(random &>> UInt64(5 * index) & 31)] }
            for index in 12..<15 { $0[index] = letters[Int(more &>> UInt64(5 * index) & 31)] }
            return 15
        }
    }
}
