// SPDX-License-Identifier: MIT
// A local port on its event loop: accepts clients and joins each one to a connection to the endpoint. The rules are
// those of `piko forward` (ForwardedConnection). Any thread.

import Logging
import PikoClient
import PikoEngine

/// The listening socket of one forwarded port, and its open connections.
final class PortBridge: Sendable {
    private struct Parts {
        let listener: Listener
        let pool: EndpointConnectionPool = EndpointConnectionPool()
        var open: [ObjectIdentifier: ForwardedConnection] = [:]
        /// Runs when the last connection has closed after `close`.
        var onEmpty: (() -> Void)?
    }

    private let endpoint: String
    private let logger: Logger
    private let parts: LoopBound<Parts>

    init(endpoint: String, on loop: EventLoop, logger: Logger) {
        self.endpoint = endpoint
        self.logger = logger
        parts = LoopBound(on: loop)
    }

    /// Returns the number of the port.
    func open(_ port: Int, _ settings: EndpointDial) async throws -> Int {
        guard let number = UInt16(exactly: port), let address = SocketAddress(host: "127.0.0.1", port: number) else {
            throw PikoError(.configuration, "port: expected a number from 0 to 65535, got \(port)")
        }
        let result: Result<Int, PikoError> = await withCheckedContinuation { continuation in
            parts.loop.post { [self] in continuation.resume(returning: listen(at: address, settings)) }
        }
        return try result.get()
    }

    private func listen(at address: SocketAddress, _ settings: EndpointDial) -> Result<Int, PikoError> {
        let users: LocalUsers = LocalUsers { [logger] in
            logger.warning("refused another user at a temporary port", metadata: ["uid": "\($0)"])
        }
        do throws(EngineError) {
            let listener = try Listener.listen(at: address, shared: false, on: parts.loop) { [self] in
                if address.port != 0 || users.admits($0, of: .tcp) { accept($0, settings) } else { $0.abort() }
            }
            parts.value = Parts(listener: listener)
            return .success(Int(listener.address?.port ?? address.port))
        } catch {
            return .failure(PikoError(missing: "cannot listen on port \(address.port)", error))
        }
    }

    private func accept(_ client: Connection, _ settings: EndpointDial) {
        let forwarded = ForwardedConnection(client)
        forwarded.sharedConnections = parts.value?.pool
        parts.value?.open[ObjectIdentifier(forwarded)] = forwarded
        forwarded.start(endpoint, settings) { [self, unowned forwarded] end in
            if case .notReached(let failure) = end {
                let error = PikoError(failure, at: settings.server.url.description)
                logger.warning(
                    "a client of a forwarded port was not connected",
                    metadata: ["endpoint": "\(endpoint)", "error": "\(error)"])
            }
            parts.value?.open[ObjectIdentifier(forwarded)] = nil
            endIfEmpty()
        }
    }

    private func endIfEmpty() {
        guard let onEmpty = parts.value?.onEmpty, parts.value?.open.isEmpty == true else { return }
        parts.value?.pool.retireAll()
        parts.value = nil
        onEmpty()
    }

    /// Stops listening, aborts what is open, and returns when that is done.
    func close() async {
        await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
            parts.loop.post { [self] in
                guard let current = parts.value, current.onEmpty == nil else { return continuation.resume() }
                current.listener.close()
                parts.value?.onEmpty = { continuation.resume() }
                for forwarded in Array((parts.value?.open ?? [:]).values) { forwarded.abort() }
                endIfEmpty()
            }
        }
    }
}
