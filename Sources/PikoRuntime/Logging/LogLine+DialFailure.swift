// SPDX-License-Identifier: MIT
// Writes the facts of a failed dial into a log line, and reads them for people. Pure.

import PikoClient

extension LogLine {
    package mutating func addFacts(of failure: DialFailure) {
        for field in DialFactField.allCases {
            if let value = failure.value(of: field) { add(key: field.rawValue, value) }
        }
    }
}

extension LogFields {
    /// nil if the line is not about a failed dial.
    var dialFacts: String? { DialFactField.line { self[$0.rawValue] } }
}
