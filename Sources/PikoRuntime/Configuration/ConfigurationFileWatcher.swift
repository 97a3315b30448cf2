// SPDX-License-Identifier: MIT
// Detects whether the configuration files of a running process have changed, and whether they are still being written.
// Main thread.

import PikoCore

/// The configuration file, and the secret files that it names.
public final class ConfigurationFileWatcher {
    /// Returns the paths. They can change when the configuration is read again.
    private let paths: () -> [String]
    /// Whether to read the files again when they change (`--config.watch`).
    let isWatched: Bool
    /// The stamp of each file when it was last read. A missing file keeps its stamp, because some programs replace a
    /// file in two steps.
    private var known: [String: FileStamp]

    /// How long a file must be unchanged before it is read.
    private static let quietPeriod: TimeAmount = .seconds(1)

    public init(isWatched: Bool, paths: @escaping () -> [String]) {
        self.paths = paths
        self.isWatched = isWatched
        known = Self.stamps(of: paths())
    }

    /// Whether a watched file differs from the one that was read.
    var hasChanged: Bool {
        guard isWatched else { return false }
        let now = Self.stamps(of: paths())
        defer { known.merge(now) { old, _ in old } }
        return now.contains { path, stamp in known[path].map { $0 != stamp } ?? false }
    }

    /// Waits until the files have been unchanged for `quietPeriod`.
    /// - Parameter signals: so many signals to stop have been handled already.
    /// - Returns: false if a signal or a failure interrupts the wait, and the process must exit.
    func waitUntilUnchanged(on mainThread: MainThread, signals: Int) -> Bool {
        var now = Self.stamps(of: paths())
        while now.values.contains(where: \.isYoung) {
            let isOver = { mainThread.signalCount > signals || mainThread.hasFailed }
            if mainThread.wait(atMost: Self.quietPeriod, until: isOver) { return false }

            let next = Self.stamps(of: paths())
            if next == now { break }
            now = next
        }

        known.merge(now) { _, new in new }
        return true
    }

    /// Returns the stamps of the regular files, by path. Pipes are left out, because they cannot be read twice.
    private static func stamps(of paths: [String]) -> [String: FileStamp] {
        let found = paths.compactMap { path in FileStamp(path).map { (path, $0) } }.filter(\.1.isRegular)
        return Dictionary(found) { first, _ in first }
    }
}
