// SPDX-License-Identifier: MIT
// Lets a node count its own crashes, even without peers. A marker file in `state_dir` exists from the node's start
// until its shutdown begins. Main thread; every call can block.

import Dispatch
import PikoCore
import PikoEngine
import PikoRuntime

/// The file `state_dir/running`. It contains the times of the recent starts that followed a crash.
struct CrashMarkerFile {
    private let path: String

    init?(in folder: String?) {
        guard let folder else { return nil }
        path = "\(folder)/running"
    }

    /// Creates the file, and returns the times of the recent crashes. If the file exists already, the previous process
    /// has crashed, and the current time is added.
    func recordStart() -> [WallTime] {
        let times = FileSystem.contentsIfReadable(of: path, atMost: 1_024).map { data in
            let earlier = String(decoding: data, as: UTF8.self).split(separator: " ").compactMap { Double($0) }
            return NodeDiagnosticFacts.CrashHistory.recentTimes(
                earlier.map { WallTime(unixSeconds: $0) }, adding: WallTime.now.rounded())
        }
        // A failure needs no report here: the shared table reports an unwritable `state_dir`.
        try? DurableFile.write(Array((times ?? []).map { "\($0.unixSeconds)" }.joined(separator: " ").utf8), to: path)
        return times ?? []
    }

    /// Waits for at most a second, so that a hanging disk does not hold up the shutdown.
    func recordShutdown() {
        let isDone = DispatchSemaphore(value: 0)
        DispatchQueue(label: "piko.state.marker").async { [path] in
            FileSystem.remove(path)
            isDone.signal()
        }
        _ = isDone.wait(timeout: .now() + 1)
    }
}
