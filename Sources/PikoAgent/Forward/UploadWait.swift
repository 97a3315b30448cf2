// SPDX-License-Identifier: MIT
// How long a forward waits for the bytes that its command has left in the buffers. Pure.

import PikoCore

/// Waits as long as bytes move, and gives up after `timeout` without progress.
///
/// One poll without pending bytes proves nothing: an acknowledgement may just have emptied the forward's buffer, while
/// the client's socket holds more. So the same result must outlast a whole iteration of the loops.
struct UploadWait<Progress: Equatable> {
    enum Action: Equatable {
        case poll(after: TimeAmount)
        case finish
        case giveUp
    }

    private let timeout: TimeAmount
    private var last: (progress: Progress?, since: Deadline, repeats: Int)

    init(timeout: TimeAmount, now: Deadline) {
        self.timeout = timeout
        last = (progress: nil, since: now, repeats: 0)
    }

    mutating func polled(_ progress: Progress, isPending: Bool, now: Deadline) -> Action {
        if progress == last.progress {
            last.repeats += 1
        } else {
            last = (progress: progress, since: now, repeats: 0)
        }

        guard isPending else { return last.repeats < 2 ? .poll(after: .zero) : .finish }
        return now - last.since < timeout ? .poll(after: .milliseconds(20)) : .giveUp
    }
}
