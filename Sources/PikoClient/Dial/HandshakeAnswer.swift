// SPDX-License-Identifier: MIT
// Reads a server's answer to a WebSocket upgrade: 101 with the right accept value, or a refusal with its JSON error.
// Pure apart from the digest; no sockets. Loop-confined, one for each attempt.

import PikoCore
import PikoEngine

/// Parses the answer to an upgrade request incrementally.
struct HandshakeAnswer {
    enum Reading {
        case needsMore
        /// The server upgraded. The answer's head has this many bytes; WebSocket frames follow it.
        case upgraded(Int)
        /// The node is alive, and still waits for the agent. The caller consumes this many bytes.
        case heartbeat(Int)
        case failed(DialFailure)
    }

    private static let request: RequestTraits = {
        var traits = RequestTraits()
        traits.method = .get
        traits.isUpgrade = true
        return traits
    }()
    private static let headLimit = 16 * 1024

    private var scanner = HeadScanner()
    /// Allocated when the answer has arrived, because an agent may have thousands of attempts open.
    private lazy var head = ResponseHead(limits: HeadLimits(bytes: HandshakeAnswer.headLimit, fields: 100))
    /// A refusal, as far as its body has arrived.
    private(set) var partialRefusal: DialFailure?
    /// After an early 101, the final answer is the first WebSocket message.
    private(set) var hasHeartbeat = false
    private(set) var agreesToHalfClose = false
    /// The node that answered, whether it upgraded or refused.
    private(set) var node = AnsweringNode()
    /// Where the node was reached; nil through a proxy.
    var peerAddress: SocketAddress?
    /// The client's own end of the connection.
    var localAddress: String?
    /// For a request without an upgrade: a 200 counts as `upgraded`.
    var acceptsOK = false

    /// `bytes`: everything received since the last heartbeat. Consumes nothing until the answer is complete.
    mutating func read(_ bytes: UnsafeRawBufferPointer, key: String) -> Reading {
        guard hasHeartbeat else { return readHead(bytes, key: key) }
        switch ServerWebSocketFrame(bytes, maxPayload: Self.headLimit + IntermediaryResponse.maxBodyLength) {
        case .incomplete: return .needsMore
        case .heartbeat(let count): return .heartbeat(count)
        case .unexpected: return .failed(.transport(.protocolViolation))
        case .message(let payload):
            scanner.reset()
            switch readHead(UnsafeRawBufferPointer(rebasing: bytes[payload]), key: key) {
            case .upgraded: return .upgraded(payload.upperBound)
            case .failed(let failure): return .failed(failure)
            case .needsMore, .heartbeat: return .failed(partialRefusal ?? .transport(.truncated))
            }
        }
    }

    private mutating func readHead(_ bytes: UnsafeRawBufferPointer, key: String) -> Reading {
        switch scanner.next(bytes) {
        case .needsMore: return bytes.count > Self.headLimit ? .failed(.malformed("head too long")) : .needsMore
        case .malformed(let error): return .failed(.malformed(error.description))
        case .head(let count):
            if let fault = head.parse(UnsafeRawBufferPointer(rebasing: bytes[..<count]), answering: Self.request) {
                return .failed(.malformed(String(describing: fault.text)))
            }
            node = AnsweringNode(HandshakeResponse(head.fields), at: peerAddress, localAddress: localAddress)
            return decide(count, body: UnsafeRawBufferPointer(rebasing: bytes[count...]), key: key)
        }
    }

    private mutating func decide(_ count: Int, body: UnsafeRawBufferPointer, key: String) -> Reading {
        if acceptsOK, head.traits.status == 200 { return .upgraded(count) }
        guard head.traits.status == 101 else { return refusal(body) }
        guard head.traits.isUpgrade, let accept = head.fields.value(of: .secWebSocketAccept),
            WebSocketHandshake.accept(for: key).map({ Array($0.utf8) == Array(accept) }) == true
        else { return .failed(DialFailure(.invalidUpgrade)) }
        guard !node.hasUnknownFraming else { return .failed(DialFailure(.hiddenFraming)) }
        if node.isHeartbeat {
            hasHeartbeat = true
            return .heartbeat(count)
        }
        agreesToHalfClose = node.acceptsHalfClose
        return .upgraded(count)
    }

    /// Waits for the start of the body, which has the error text or the title of a page.
    private mutating func refusal(_ bytes: UnsafeRawBufferPointer) -> Reading {
        let start = UnsafeRawBufferPointer(rebasing: bytes.prefix(IntermediaryResponse.maxBodyLength))
        let fields = head.fields
        var body: [UInt8] = []
        var isComplete = true
        switch head.traits.framing {
        case .empty: break
        case .length(let length):
            body = Array(start.prefix(Int(clamping: length)))
            isComplete = body.count == length
        case .chunked:
            var chunks = ChunkedText()
            chunks.take(start)
            body = chunks.payload
            isComplete = chunks.isOver || chunks.isBroken
        case .untilClose:
            body = Array(start)
            isComplete = fields.value(named: "content-type") == nil
        }

        let refusal = Refusal(status: Int(head.traits.status), body: body, mayHaveGateway: true) { name in
            fields.value(named: name).map { String(decoding: $0, as: UTF8.self) }
        }
        let failure = DialFailure.refused(refusal)
        partialRefusal = failure
        return isComplete || start.count == IntermediaryResponse.maxBodyLength ? .failed(failure) : .needsMore
    }
}
