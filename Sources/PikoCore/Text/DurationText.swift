// SPDX-License-Identifier: MIT
// Reads and writes durations as users write them: "10s", "1m30s", "250ms", "1.5h", "0". Pure.

extension Duration {
    /// Reads a sequence of numbers, each with a unit (ns us µs ms s m h d y), with or without blanks in between; "0"
    /// needs no unit. Returns nil for anything else, for negative durations, and for more than 146 years.
    public init?(configured text: some StringProtocol) {
        var rest = Substring(text)
        Self.skipBlanks(&rest)
        if rest == "0" {
            self = .zero
            return
        }
        guard !rest.isEmpty else { return nil }
        var nanoseconds = 0.0
        while !rest.isEmpty {
            guard let part = Self.takePart(&rest) else { return nil }
            nanoseconds += part
        }
        guard nanoseconds <= Double(Int64.max) / 2 else { return nil }
        self = .nanoseconds(Int64(nanoseconds.rounded()))
    }

    /// The shortest text that is read as this duration, such as "1m30s".
    public var configured: String {
        var rest = components.seconds * 1_000_000_000 + components.attoseconds / 1_000_000_000
        guard rest > 0 else { return "0" }
        var text = ""
        for (unit, size) in Self.units where unit != "µs" && rest >= size {
            text += "\(rest / size)\(unit)"
            rest %= size
        }
        return text
    }

    private static let units: [(String, Int64)] = [
        ("h", 3_600_000_000_000), ("m", 60_000_000_000), ("s", 1_000_000_000),
        ("ms", 1_000_000), ("us", 1000), ("µs", 1000), ("ns", 1),
    ]

    /// Durations are written in hours: Piko 0.9 does not read days.
    private static let day: Int64 = 86_400_000_000_000

    private static func skipBlanks(_ rest: inout Substring) { rest = rest.drop { $0 == " " } }

    private static func takePart(_ rest: inout Substring) -> Double? {
        let number = rest.prefix { ("0"..."9").contains($0) || $0 == "." }
        rest = rest.dropFirst(number.count)
        skipBlanks(&rest)
        let unit = rest.prefix { !("0"..."9").contains($0) && $0 != "." && $0 != " " }
        rest = rest.dropFirst(unit.count)
        skipBlanks(&rest)
        let readable = units + [("d", day), ("y", 365 * day)]
        guard let value = Double(number), let size = readable.first(where: { $0.0 == unit })?.1 else { return nil }
        return value * Double(size)
    }
}
