// SPDX-License-Identifier: MIT
// Lets tests write times as numbers: milliseconds, but a WallTime in seconds since 1970. The program has no such
// conformances, so it has to name the unit.

import PikoCore

extension TimeAmount: ExpressibleByIntegerLiteral {
    public init(integerLiteral milliseconds: UInt64) { self = .milliseconds(milliseconds) }
}

extension WallTime: ExpressibleByIntegerLiteral, ExpressibleByFloatLiteral {
    public init(integerLiteral seconds: Int64) { self.init(unixSeconds: seconds) }
    public init(floatLiteral seconds: Double) { self.init(unixSeconds: seconds) }
}

extension Deadline: ExpressibleByIntegerLiteral {
    public init(integerLiteral milliseconds: UInt64) { self = .at(milliseconds) }

    public static func at(_ milliseconds: some BinaryInteger) -> Deadline {
        Deadline(uptime: .milliseconds(UInt64(milliseconds)))
    }
}
