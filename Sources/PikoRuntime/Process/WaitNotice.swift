// SPDX-License-Identifier: MIT
// Shows a user what a command waits for. If a firewall drops the server's port, the error comes only after 30 s.

import Dispatch
import PikoCore
import PikoEngine

package struct WaitNotice: Sendable {
    package static let delay: TimeAmount = .seconds(3)

    private let text: String

    package init(server: ConfiguredURL, proxy: OutboundProxy?) {
        text = "piko: waiting for a response from \(server.hostPort)\(proxy.map { " through the proxy \($0)" } ?? "")\n"
    }

    /// Scripts get no further output.
    package func show() {
        if OpenFile.standardError.isTerminal { Console.writeError(text) }
    }

    /// Blocks until the semaphore is signaled, and shows the notice if that takes long.
    package func wait(for semaphore: DispatchSemaphore) {
        guard semaphore.wait(timeout: .now() + Self.delay.seconds) == .timedOut else { return }
        show()
        semaphore.wait()
    }
}
