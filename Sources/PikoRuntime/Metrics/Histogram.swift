// SPDX-License-Identifier: MIT
// Histograms: the number of values in each range. A plain value. Each loop counts its own; their sum is the process's.

/// The number of values in each bucket of a scale, and the sum of the values in the scale's unit.
public struct Histogram: Equatable, Sendable {
    /// One count for each bound of the scale, and one for the values above all bounds.
    public private(set) var counts: [UInt64]
    public private(set) var sum: UInt64 = 0

    public init(_ scale: Scale) { counts = Array(repeating: 0, count: scale.bounds.count + 1) }

    /// Creates a histogram from existing counts.
    init(counts: [UInt64], sum: UInt64) {
        self.counts = counts
        self.sum = sum
    }

    /// Adds another histogram of the same scale.
    public mutating func add(_ other: Histogram) {
        for index in counts.indices { counts[index] &+= other.counts[index] }
        sum &+= other.sum
    }

    /// The bounds of a histogram and their representation in Prometheus.
    public struct Scale: Sendable {
        /// In ascending order. Each bucket includes its upper bound.
        public let bounds: [UInt64]
        /// The `le` label of each bucket, formatted as in the original, so that queries work across a mixed cluster.
        /// The last one is "+Inf".
        let labels: [String]
        /// The number of our units in one Prometheus unit.
        private let unit: UInt64

        /// Nanoseconds, exported as seconds: from .005 to 10, the default buckets of Prometheus' libraries.
        public static let latency = Scale(
            [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10000].map { $0 * 1_000_000 },
            ["0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "2.5", "5", "10"],
            unit: 1_000_000_000
        )
        /// Bytes: 256 × 4^0...7.
        public static let size = Scale(
            (0..<8).map { 256 << (2 * $0) },
            ["256", "1024", "4096", "16384", "65536", "262144", "1.048576e+06", "4.194304e+06"],
            unit: 1
        )

        private init(_ bounds: [UInt64], _ labels: [String], unit: UInt64) {
            self.bounds = bounds
            self.labels = labels + ["+Inf"]
            self.unit = unit
        }

        func sum(_ value: UInt64) -> String {
            unit == 1 ? String(value) : String(Double(value) / Double(unit))
        }
    }
}

/// The counters of a histogram in plain memory. Used on one loop only.
package final class HistogramCells {
    private let bounds: UnsafeMutablePointer<UInt64>
    private let boundCount: Int
    /// One count for each bound, one for the values above all bounds, and the sum.
    private let cells: UnsafeMutablePointer<UInt64>

    package init(_ scale: Histogram.Scale) {
        boundCount = scale.bounds.count
        bounds = .allocate(capacity: boundCount)
        for (index, bound) in scale.bounds.enumerated() { (bounds + index).initialize(to: bound) }
        cells = .allocate(capacity: boundCount + 2)
        cells.initialize(repeating: 0, count: boundCount + 2)
    }

    deinit {
        bounds.deallocate()
        cells.deallocate()
    }

    package func observe(_ value: UInt64) {
        var bucket = 0
        while bucket < boundCount, value > bounds[bucket] { bucket &+= 1 }
        cells[bucket] &+= 1
        cells[boundCount &+ 1] &+= value
    }

    package var histogram: Histogram {
        Histogram(counts: (0...boundCount).map { cells[$0] }, sum: cells[boundCount + 1])
    }
}
