// SPDX-License-Identifier: MIT
// One `connect`: dials on the event loop while a task waits for the result. Any thread.

import PikoClient
import PikoEngine

/// An attempt to connect to a TCP endpoint.
struct ConnectionDial: Sendable {
    private typealias Waiter = CheckedContinuation<StreamBridge, any Error>

    private enum Stage {
        case dialling(EndpointSession)
        /// The task was cancelled, perhaps before the dial began.
        case cancelled
    }

    private let stage: LoopBound<Stage>
    private let pool: LoopBound<EndpointConnectionPool>

    init(in pool: LoopBound<EndpointConnectionPool>) {
        self.pool = pool
        stage = LoopBound(on: pool.loop)
    }

    /// Call it once. Cancelling the task cancels the dial.
    func run(_ endpoint: String, _ settings: EndpointDial) async throws -> StreamBridge {
        try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { waiter in
                stage.loop.post { start(endpoint, settings, waiter) }
            }
        } onCancel: {
            stage.loop.post { cancel() }
        }
    }

    private func start(_ endpoint: String, _ settings: EndpointDial, _ waiter: Waiter) {
        if case .cancelled = stage.value { return waiter.resume(throwing: CancellationError()) }
        let session: EndpointSession = EndpointSession(
            to: endpoint, settings: settings, pool: pool.value, on: stage.loop)
        stage.value = .dialling(session)
        session.start { result in
            stage.value = nil
            switch result {
            case .success(let socket): waiter.resume(returning: StreamBridge(socket))
            case .failure(let failure): waiter.resume(throwing: PikoError(failure, at: settings.server.url.description))
            case nil: waiter.resume(throwing: CancellationError())
            }
        }
    }

    private func cancel() {
        if case .dialling(let session) = stage.value { session.cancel() }
        stage.value = .cancelled
    }
}
