// SPDX-License-Identifier: MIT
// One request of a health check, and its response. HealthProbe says what they mean. Loop-confined.

import PikoCore
import PikoEngine

final class HealthRequest: ConnectionHandler {
    /// A gRPC health response has seven bytes.
    private static let maxBody = 16 * 1024

    private let probe: HealthProbe
    private let connection: Connection
    private let completion: (HealthResult) -> Void
    private let head = ResponseHead(limits: HeadLimits(bytes: 64 * 1024, fields: 128))
    private var scanner = HeadScanner()
    /// nil until the head has arrived.
    private var body: ChunkedText?

    /// - Parameter completion: called once in a later loop turn, unless the request is cancelled.
    init(_ probe: HealthProbe, on connection: Connection, completion: @escaping (HealthResult) -> Void) {
        self.probe = probe
        self.connection = connection
        self.completion = completion
        connection.handler = self
        connection.startReading()
        probe.request.withUnsafeBytes { _ = connection.write($0) }
    }

    func cancel() {
        connection.handler = nil
        connection.abort()
    }

    func connection(_ connection: Connection, didRead bytes: UnsafeRawBufferPointer) -> Int {
        guard var body else { return readHead(bytes) }
        if case .length(let length) = head.traits.framing {
            guard bytes.count >= min(Int(clamping: length), Self.maxBody) else { return 0 }
            finish(HealthProbe.result(body: Array(bytes), trailer: nil))
            return bytes.count
        }
        body.take(bytes)
        self.body = body
        if body.isOver || body.isBroken || body.payload.count > Self.maxBody {
            finish(HealthProbe.result(body: body.payload, trailer: body.trailer))
        }
        return bytes.count
    }

    private func readHead(_ bytes: UnsafeRawBufferPointer) -> Int {
        guard case .head(let count) = scanner.next(bytes) else { return 0 }
        scanner.reset()
        let isValid = head.parse(UnsafeRawBufferPointer(rebasing: bytes[..<count]), answering: RequestTraits()) == nil
        if isValid, head.traits.isInterim { return count }
        guard let result = isValid ? probe.result(of: head) : HealthResult(.notHTTP) else {
            body = ChunkedText()
            return count
        }
        finish(result)
        return bytes.count
    }

    func connectionDidEnd(_ connection: Connection) { finish(HealthResult(.breaksOff)) }

    func connectionDidClose(_ connection: Connection, error: EngineError?) { finish(HealthResult(.breaksOff)) }

    private func finish(_ result: HealthResult) {
        withExtendedLifetime(self) {
            cancel()
            completion(result)
        }
    }
}
