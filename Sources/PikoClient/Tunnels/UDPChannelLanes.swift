// SPDX-License-Identifier: MIT
// While UDP is blocked, spreads an agent's UDP channel over several TCP connections (lanes), to limit head-of-line
// blocking. Lives on the channel's loop.

import PikoCore
import PikoEngine

/// Opens and closes the lanes of one UDP channel. Loop-confined.
///
/// If UDP is blocked, a channel sends its packets through the tunnel, where one lost TCP segment delays all of them.
/// Spreading the clients over several connections limits that delay. Lanes are dialled one at a time while datagrams do
/// not arrive, and are closed when datagrams work again or a proxy refuses a connection.
public final class UDPChannelLanes {
    /// Builds the request that opens a lane of the given channel. Returns nil if no request can be made now.
    public typealias RequestBuilder = (UInt32) -> WebSocketRequest?

    /// How long datagrams must be missing before lanes open.
    private static let openDelay: TimeAmount = .milliseconds(500)
    /// How long datagrams must work again before lanes close.
    private static let closeDelay: TimeAmount = .seconds(2)
    /// After so many dials in a row have reached the wrong node, further ones use exponential backoff.
    private static let maxQuickDials = 30

    private let channel: PacketChannel
    private let loop: EventLoop
    private let request: RequestBuilder
    private let onTransportChange: (_ takesDatagrams: Bool) -> Void
    private lazy var timer = Timer(on: loop) { [unowned self] in openOrCloseLanes() }
    private var dial: WebSocketDial?
    private var backoff = Backoff()
    /// The addresses at which recent dials reached the wrong node.
    private var otherNodes: [SocketAddress] = []
    private var refusals = 0
    private var proxyRefusals = ProxyRefusalMonitor()
    private var yielding = LaneThrottle()

    /// - Parameter onTransportChange: called when packets change between UDP and the tunnel. It may repeat a value.
    public init(
        of channel: PacketChannel, on loop: EventLoop, request: @escaping RequestBuilder,
        onTransportChange: @escaping (Bool) -> Void
    ) {
        self.channel = channel
        self.loop = loop
        self.request = request
        self.onTransportChange = onTransportChange
        transportDidChange()
    }

    /// Call it from `channelDidChangeTransport`.
    public func transportDidChange() {
        if channel.takesDatagrams { onTransportChange(true) }
        timer.arm(channel.takesDatagrams ? Self.closeDelay : Self.openDelay)
    }

    deinit { dial?.cancel() }

    private func openOrCloseLanes() {
        guard !channel.takesDatagrams else { return channel.closeLanes() }
        onTransportChange(false)
        if proxyRefusals.pollForNewRefusal() {
            yielding.recordRefusal(openLanes: channel.laneCount, now: loop.now)
            channel.closeLanes()
        }

        guard dial == nil else { return }
        guard channel.laneCount < min(PacketChannel.maxLanes, yielding.maxLanes(now: loop.now)) else {
            return timer.arm(ProxyRefusalMonitor.pollInterval)
        }

        guard channel.number != 0, var request = request(channel.number) else { return scheduleRetry() }
        request.last = otherNodes
        dial = WebSocketDial.dial(request, on: loop) { [unowned self] in
            let node = dial?.node ?? AnsweringNode()
            dial = nil
            dialDidEnd($0, node: node)
        }
    }

    private func dialDidEnd(_ result: Result<Connection, DialFailure>, node: AnsweringNode) {
        switch result {
        case .success(let socket) where node.supports.contains(.channels):
            channel.add(lane: socket)
            refusals = 0
            backoff.reset()
            timer.arm(.zero)
        case .success(let socket):
            socket.abort()  // a proxy has removed the headers, so the node opened a new tunnel
            scheduleRetry()
        case .failure(let failure) where failure.status == 409 && refusals < Self.maxQuickDials:
            refusals += 1
            if let address = node.address { otherNodes = otherNodes.suffix(15) + [address] }
            timer.arm(.milliseconds(50))
        case .failure(let failure) where failure.isRefusalOfLane:
            ProxyRefusalMonitor.record()
            timer.arm(.zero)
        case .failure: scheduleRetry()
        }
    }

    private func scheduleRetry() {
        timer.arm(backoff.next(.random(in: 0...1), atLeast: .seconds(1), atMost: Backoff.ceiling))
    }
}
