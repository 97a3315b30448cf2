// SPDX-License-Identifier: MIT
// A local client's connection to an endpoint: dials the server, then joins both connections. Lives on the client's
// loop. Its owner keeps it alive until `onEnd` has run. Flows copy the payload.

import PikoCore
import PikoEngine

/// One client connection of a forwarded port, from its acceptance to its end.
public final class ForwardedConnection: ConnectionHandler {
    public enum End {
        /// Both connections have closed.
        case closed(RelayEnd)
        case notReached(DialFailure)
        /// It was aborted, or the client left, before the server was reached.
        case cancelled
    }

    private let client: Connection
    private var dial: EndpointConnector?
    /// Continues the connection after an interruption.
    private var connector: EndpointConnector?
    private var relay: (any Relaying)?
    /// Joins the client and the connection to the endpoint.
    package var startRelay: (Connection, Connection, _ onEnd: @escaping (RelayEnd) -> Void) -> any Relaying = {
        Relay.join($0, $1, onEnd: $2)
    }
    private var onEnd: ((End) -> Void)?
    /// How long a client that was not served stays connected. Those of UDP would begin again with their
    /// next packet.
    public var restAfterFailure: TimeAmount = .zero
    /// For the client of a proxy: returns what it gets before the service's bytes, or before the close after a failure.
    public var reply: ((DialFailure?) -> [UInt8])?
    private var rest: Timer?
    /// The client has exited, so nobody reads what the service sends after the client's end.
    private var hasClientExited = false
    /// Set if the client belongs to the forward's command.
    package var upload: UploadTracker?
    /// The connections that this session may share with others; nil: it gets one of its own.
    public var sharedConnections: EndpointConnectionPool?
    /// Whether a copy of the client's first bytes may go out with the request for a stream.
    public var sendsEarlyBytes = false
    /// Called when the connection was interrupted and could not be continued within a second, with the reason if known.
    public var onInterruption: (DialFailure?) -> Void = { _ in }
    /// Called when the connection continues after an interruption, with the length of the pause.
    public var onResume: (TimeAmount) -> Void = { _ in }
    /// Called when the path seems to drop large packets (MSSClamp).
    public var onClamp: () -> Void = {}
    /// The refusal that has kept the connection from resuming. Set before `onEnd` runs.
    public private(set) var denial: DialFailure?

    public init(_ client: Connection) {
        self.client = client
        client.handler = self
    }

    /// Dials the server. Meanwhile the client's bytes stay unread, and a client that disconnects is not
    /// noticed before the dial has finished or timed out. `onEnd` runs once, perhaps inside this call.
    public func start(_ endpoint: String, _ settings: EndpointDial, onEnd: @escaping (End) -> Void) {
        self.onEnd = onEnd
        // Early bytes can reach the service before the relay starts.
        client.resetIfKilled()

        do throws(DialFailure) {
            dial = try EndpointConnector.connect(
                to: endpoint, settings, sharing: sharedConnections, sendsEarlyBytes: sendsEarlyBytes, on: client.loop
            ) { [self] in
                connector = dial
                connector?.onResume = onResume
                connector?.onClamp = onClamp
                connector?.onInterruption = onInterruption
                dial = nil
                switch $0 {
                case .success(let socket):
                    if settings.service == .udp {
                        client.expectDatagramOffer(at: settings.server.proxy == nil ? socket.peerAddress : nil)
                    }
                    join(socket)
                    if hasClientExited { drain(hasClientExited: true) }
                case .failure(let failure): fail(failure)
                }
            }
            if sendsEarlyBytes { client.startReading() }
        } catch {
            fail(error)
        }
    }

    private func join(_ socket: Connection) {
        guard !client.isClosing else {
            socket.abort()
            return end(.cancelled)
        }
        reply?(nil).withUnsafeBytes { _ = client.write($0) }
        relay = startRelay(client, socket) { [self] result in
            relay = nil
            guard let connector else { return end(.closed(result)) }
            connector.afterFarewell { [self] in end(.closed(result)) }
        }
        if let upload, let relay = relay as? Relay { upload.relayDidStart(relay) }
    }

    /// Ends the connection if it is interrupted, now or later, because this process is about to end.
    /// - Parameter hasClientExited: also ends it as soon as the agent has the client's last bytes.
    public func drain(hasClientExited: Bool = false) {
        self.hasClientExited = hasClientExited
        connector?.stopResuming()
        if hasClientExited { connector?.endWithClient() }
    }

    private func fail(_ failure: DialFailure) {
        upload?.sessionDidFail()
        if let reply {
            reply(failure).withUnsafeBytes { _ = client.write($0) }
            client.close()
            return end(.notReached(failure))
        }
        rest = restAfterFailure == .zero ? nil : Timer(on: client.loop) { [self] in
            rest = nil
            client.abort()
        }
        if let rest { rest.arm(restAfterFailure) } else { client.abort() }
        end(.notReached(failure))
    }

    private func end(_ end: End) {
        let onEnd = self.onEnd
        self.onEnd = nil
        denial = connector?.denial
        connector = nil
        onEnd?(end)
    }

    public func abort() {
        upload?.sessionDidFail()
        if let relay { return relay.abort() }
        dial?.cancel()
        dial = nil
        client.abort()
        end(.cancelled)
    }

    public func connection(_ connection: Connection, didRead bytes: UnsafeRawBufferPointer) -> Int {
        upload?.clientDidSend()
        dial?.send(earlyBytes: Array(bytes.prefix(EarlyBytes.maxCount)))
        if bytes.count >= EarlyBytes.maxCount { connection.stopReading() }
        return 0
    }

    public func connectionDidClose(_ connection: Connection, error: EngineError?) {
        // The agent may have connected to the service already. It learns of the reset when the dial has finished.
        guard let dial, !sendsEarlyBytes else { return }
        dial.cancel()
        self.dial = nil
        end(.cancelled)
    }
}
