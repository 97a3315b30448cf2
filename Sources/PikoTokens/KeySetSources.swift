// SPDX-License-Identifier: MIT
// The key sets that a node reads. All ports, tenants and audiences with the same keys share one source, so an issuer
// gets one request. Its methods are for the control loop only.

import PikoCore
import PikoEngine
import PikoRuntime
import Synchronization

final class KeySetSources: Sendable {
    private struct Key: Hashable {
        let url: String
        /// Empty if `url` is configured.
        let issuer: String
        let cacheTTL: Duration
        let timeout: Duration

        init(_ auth: AuthConfiguration) {
            url = auth.jwks.endpoint
            issuer = url.isEmpty ? auth.issuer : ""
            cacheTTL = auth.jwks.cacheTTL
            timeout = auth.jwks.timeout
        }
    }

    private let sources: Mutex<[Key: LoopBound<KeySetSource>]> = Mutex([:])
    private let log: Log
    private let failures: Counter

    init(log: Log, failures: Counter) {
        self.log = log
        self.failures = failures
    }

    /// Returns nil if the section has no key set. Add a subscriber to the source at once.
    func source(for auth: AuthConfiguration, on loop: EventLoop) -> LoopBound<KeySetSource>? {
        guard let origin = KeySetSource.Origin(auth) else { return nil }
        if let known = sources.withLock({ $0[Key(auth)] }) { return known }

        let new: LoopBound<KeySetSource> = LoopBound(on: loop)
        new.value = KeySetSource(origin, auth.jwks, log: log, failures: failures, on: loop)
        sources.withLock { $0[Key(auth)] = new }
        return new
    }

    func unsubscribe(_ id: ObjectIdentifier, from auth: AuthConfiguration) {
        guard let source = sources.withLock({ $0[Key(auth)] }), source.value?.remove(id) == true else { return }
        source.value = nil
        sources.withLock { $0[Key(auth)] = nil }
    }

    /// Reads all key sets now; the current keys stay in use until then.
    func readAgain() {
        for source in sources.withLock({ Array($0.values) }) { source.value?.readAgain() }
    }
}
