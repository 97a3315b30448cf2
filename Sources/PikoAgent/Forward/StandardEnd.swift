// SPDX-License-Identifier: MIT
// Decides the exit status of `piko forward -`. Loop-confined.

import PikoClient
import PikoEngine
import PikoRuntime

/// Ends the process when both of its parts have ended: the session, and the copying of standard input and output.
final class StandardEnd {
    private let shared: ForwardSharedState
    private var session: ForwardedConnection.End?
    private var copying: Result<Void, EngineError>?

    init(_ shared: ForwardSharedState) { self.shared = shared }

    func sessionDidEnd(_ end: ForwardedConnection.End) {
        session = end
        exitIfEnded()
    }

    func copyingDidEnd(error: EngineError?) {
        // A reader that has closed its pipe knows that the rest is missing.
        if let error, error != .brokenPipe, error != .aborted, error != .timeout {
            shared.log.named("forward").error("standard input or output failed") { $0.add("error", error.description) }
        }
        copying = error.map(Result.failure) ?? .success(())
        exitIfEnded()
    }

    private func exitIfEnded() {
        guard let session, let copying else { return }
        guard case .closed(let end) = session else { return shared.mainThread.fail() }

        switch copying {
        // The output is complete. The reset was our own, because no input followed.
        case .failure(.timeout) where end.error == nil: return shared.mainThread.signalled()
        case .failure: return shared.mainThread.fail()
        case .success where end.error == nil && !end.leftUnread: return shared.mainThread.signalled()
        case .success: break
        }

        // The loop has logged a session that did not resume.
        if end.error?.isOfInterruption != true, end.error != .aborted {
            shared.log.named("forward").warn("the session broke") {
                $0.add("lost", end.hasSecondEnded ? "input" : "input or output")
                $0.add("error", (end.error ?? .reset).description)
            }
        }
        shared.mainThread.fail()
    }
}
