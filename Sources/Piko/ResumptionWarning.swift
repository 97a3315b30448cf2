// SPDX-License-Identifier: MIT
// The warning that TCP sessions cannot resume, which each `Piko` logs once. Any thread.

import Logging
import Synchronization

final class ResumptionWarning: Sendable {
    private let logger: Logger
    private let isLogged: Atomic<Bool> = Atomic(false)

    init(logger: Logger) { self.logger = logger }

    func log(endpoint: String, missingHeader: String) {
        guard !isLogged.exchange(true, ordering: .relaxed) else { return }
        let hint: String = "the server's response has no \(missingHeader) header"
        logger.warning("sessions cannot resume", metadata: ["endpoint": "\(endpoint)", "hint": "\(hint)"])
    }
}
