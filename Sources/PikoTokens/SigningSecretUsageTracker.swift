// SPDX-License-Identifier: MIT
// Records which secret signed the last token of each caller of a port, so that an operator knows when an old secret can
// be removed. Any thread.

import PikoCore
import Synchronization

package final class SigningSecretUsageTracker: Sendable {
    package struct Caller: Hashable, Sendable {
        package let name: String
        /// Empty for none.
        package let tenant: String
    }

    /// The last use by a caller. `signer` is the id of the secret, as in `TokenIdentifiers`.
    package typealias LastSecretUse = (signer: String, time: WallTime)

    /// Prefix of the subjects in tokens that local commands sign for themselves. They are not recorded.
    package static let localPrefix = "local:"
    /// When `recent` reaches this size, it replaces `older`. This bounds memory, because some clients use a new token
    /// for each request.
    private static let maxRecent = 5_000

    private struct State {
        var recent: [Caller: LastSecretUse] = [:]
        var older: [Caller: LastSecretUse] = [:]
    }

    private let state = Mutex(State())

    func record(_ bearer: TokenIdentifiers, now: WallTime) {
        guard let signer = bearer.signer, !bearer.name.hasPrefix(Self.localPrefix) else { return }
        let caller = Caller(name: bearer.shortName, tenant: bearer.tenant ?? "")
        state.withLock { state in
            if state.recent.count >= Self.maxRecent { state.older = exchange(&state.recent, with: [:]) }
            state.recent[caller] = (signer, now)
            assert(state.recent.count <= Self.maxRecent)
        }
    }

    package var all: [Caller: LastSecretUse] {
        let state = state.withLock { $0 }
        return state.recent.merging(state.older) { recent, _ in recent }
    }
}
