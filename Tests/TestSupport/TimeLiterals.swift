// SPDX-License-Identifier: MIT
// Lets tests write times as numbers of milliseconds. The program has no such conformances, so it has to name the unit.

import PikoCore

extension TimeAmount: ExpressibleByIntegerLiteral {
    public init(integerLiteral milliseconds: UInt64) { self = .milliseconds(milliseconds) }
}

extension Deadline: ExpressibleByIntegerLiteral {
    public init(integerLiteral milliseconds: UInt64) { self = .at(milliseconds) }

    public static func at(_ milliseconds: some BinaryInteger) -> Deadline {
        Deadline(uptime: .milliseconds(UInt64(milliseconds)))
    }
}
