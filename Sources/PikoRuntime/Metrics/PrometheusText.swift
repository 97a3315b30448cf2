// SPDX-License-Identifier: MIT
// Builds a metrics page in the Prometheus text format 0.0.4. Pure.

/// A metrics page. Begin a family, add all its samples, then begin the next one.
public struct PrometheusText {
    public enum Kind: String {
        case counter, gauge, histogram
    }

    public static let contentType = "text/plain; version=0.0.4; charset=utf-8"

    /// The page so far.
    public private(set) var text = ""
    private var family = ""

    public init() {}

    /// Begins a family. `name` is the metric's name, `help` a single line of text.
    public mutating func begin(_ name: String, _ kind: Kind, _ help: String) {
        family = name
        text += "# HELP \(name) \(help)\n# TYPE \(name) \(kind.rawValue)\n"
    }

    public mutating func sample(_ value: some BinaryInteger) { sample([], value) }

    public mutating func sample(_ labels: [(String, String)], _ value: some BinaryInteger) {
        line("", labels, String(value))
    }

    public mutating func sample(_ value: Double) { line("", [], String(value)) }

    package mutating func sample(_ labels: [(String, String)], seconds: Double) { line("", labels, String(seconds)) }

    /// Adds a histogram: a cumulative count for each bound, the sum and the total count.
    public mutating func sample(_ labels: [(String, String)], _ histogram: Histogram, _ scale: Histogram.Scale) {
        var total: UInt64 = 0
        for (bound, count) in zip(scale.labels, histogram.counts) {
            total &+= count
            line("_bucket", labels + [("le", bound)], String(total))
        }
        line("_sum", labels, scale.sum(histogram.sum))
        line("_count", labels, String(total))
    }

    /// The original has no such metric.
    package mutating func add(exhaustedDescriptors: UInt64) {
        begin(
            "piko_descriptors_exhausted_total", .counter,
            "Connections that were refused because the process had no file descriptor left.")
        sample(exhaustedDescriptors)
    }

    /// Adds the number of dropped log lines. The original has no such metric.
    public mutating func add(droppedLines: UInt64) {
        begin(
            "piko_log_lines_dropped_total", .counter,
            "Log lines that were dropped because there were too many, or because they could not be written.")
        sample(droppedLines)
    }

    private mutating func line(_ suffix: String, _ labels: [(String, String)], _ value: String) {
        text += family
        text += suffix
        if !labels.isEmpty {
            let pairs = labels.map { "\($0)=\"\(Self.escape($1))\"" }
            text += "{\(pairs.joined(separator: ","))}"
        }
        text += " \(value)\n"
    }

    private static func escape(_ value: String) -> String {
        var escaped = ""
        for character in value.unicodeScalars {
            switch character {
            case "\\": escaped += "\\\\"
            case "\"": escaped += "\\\""
            case "\n": escaped += "\\n"
            default: escaped.unicodeScalars.append(character)
            }
        }
        return escaped
    }
}
