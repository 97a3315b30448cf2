// SPDX-License-Identifier: MIT
// A data rate, and the spellings that people use for it. A plain value.

public struct Bandwidth: Equatable, Sendable, CustomStringConvertible {
    public static let unlimited = Bandwidth(bitsPerSecond: 0)

    private static let range: ClosedRange<Double> = 8e3...1e12
    private static let factors: [String: Double] = [
        "": 1, "k": 1e3, "m": 1e6, "g": 1e9, "ki": 0x1p10, "mi": 0x1p20, "gi": 0x1p30,
    ]

    public let bitsPerSecond: UInt64
    /// Whether the text's point could separate thousands, as that of "16.000 kbit/s" does in German.
    private var mayHaveSeparator: Bool = false

    private init(bitsPerSecond: UInt64) { self.bitsPerSecond = bitsPerSecond }

    /// nil if the text is malformed, ambiguous or out of range. 0 means no limit.
    public init?(_ text: String) {
        guard let rate = Spelling(text), let bits = rate.value == 0 ? 0 : rate.bitsPerUnit,
            rate.value == 0 || Self.range.contains(rate.value * bits)
        else { return nil }
        bitsPerSecond = UInt64((rate.value * bits).rounded())

        let groups = rate.number.split(separator: ".")
        mayHaveSeparator = groups.count == 2 && groups[0].count <= 3 && groups[0].first != "0" && groups[1].count == 3
    }

    public static func == (lhs: Self, rhs: Self) -> Bool { lhs.bitsPerSecond == rhs.bitsPerSecond }

    /// The rate that the text means if its point separates thousands; nil if it cannot.
    public var otherReading: Bandwidth? { mayHaveSeparator ? Bandwidth(bitsPerSecond: bitsPerSecond * 1000) : nil }

    /// Both readings of a text that can mean bits or bytes; nil for any other text.
    public static func readings(ofAmbiguous text: String) -> (bits: String, bytes: String)? {
        guard let rate = Spelling(text), rate.value > 0, rate.bitsPerUnit == nil else { return nil }
        let prefix: String = rate.prefix == "k" ? "k" : rate.prefix.prefix(1).uppercased() + rate.prefix.dropFirst()
        let amount = rate.number + prefix
        return (bits: "\(amount)bit/s", bytes: "\(amount)B/s")
    }

    public var description: String {
        guard bitsPerSecond > 0 else { return "0" }
        let units: [(name: String, bits: UInt64)] = [("Gbit", 1_000_000_000), ("Mbit", 1_000_000), ("kbit", 1_000)]
        let unit = units.first { bitsPerSecond % $0.bits == 0 } ?? (name: "bit", bits: 1)
        return "\(bitsPerSecond / unit.bits)\(unit.name)/s"
    }

    private struct Spelling {
        let number: String
        /// In lower case.
        let prefix: String
        /// The number times its prefix.
        let value: Double
        /// nil if the unit is ambiguous.
        let bitsPerUnit: Double?

        init?(_ text: String) {
            let text = text.trimmed
            number = String(text.prefix { $0.isASCII && $0.isNumber || $0 == "." })
            let rest = text.dropFirst(number.count).filter { !$0.isWhitespace }
            prefix = String(rest.lowercased().prefix { "kmgi".contains($0) })
            guard number.count <= 20, let amount = Double(number), let factor = Bandwidth.factors[prefix] else {
                return nil
            }
            value = amount * factor

            // Only the case tells b from B. That of "5mbps" proves nothing: people mean bits, and tc reads bytes.
            let keepsCase = rest.first != "m" && rest.first != "g"
            let unit = String(rest.dropFirst(prefix.count))
            let perSecond = ["/s", "/sec", "ps"].first { unit.lowercased().hasSuffix($0) } ?? ""
            let name = unit.dropLast(perSecond.count)
            switch name.lowercased() {
            case "bit", "bits": bitsPerUnit = 1
            case "byte", "bytes": bitsPerUnit = 8
            case "b" where keepsCase && unit.dropFirst().last?.isLowercase == true: bitsPerUnit = name == "b" ? 1 : 8
            case "b", "": bitsPerUnit = nil
            default: return nil
            }
        }
    }
}
