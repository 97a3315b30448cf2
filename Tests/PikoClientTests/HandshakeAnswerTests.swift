// SPDX-License-Identifier: MIT
// Parsing a server's response to an upgrade, split at every byte. No sockets, no clock.

import PikoCore
import PikoEngine
import Testing

@testable import PikoClient

@Suite struct HandshakeAnswerTests {
    /// The example of RFC 6455, section 1.3.
    private let key = "dGhlIHNhbXBsZSBub25jZQ=="
    private let accepted =
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
        + "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\nx-piko-half-close: 1\r\n\r\n"

    /// Offers the text in two pieces, as a connection does: each call gets everything received so far.
    private func read(_ text: String, split: Int) -> (HandshakeAnswer.Reading, HandshakeAnswer) {
        var answer = HandshakeAnswer()
        let bytes = Array(text.utf8)
        return bytes.withUnsafeBytes { all in
            let first = answer.read(UnsafeRawBufferPointer(rebasing: all[..<split]), key: key)
            guard case .needsMore = first else { return (first, answer) }
            return (answer.read(all, key: key), answer)
        }
    }

    @Test("answer: 101 with the right accept value upgrades and leaves the frames behind it unread")
    func upgraded() {
        let text = accepted + "\u{02}\u{00}"
        for split in 0...accepted.utf8.count {
            let (reading, answer) = read(text, split: split)
            guard case .upgraded(let taken) = reading else {
                Issue.record("split \(split): \(reading)")
                continue
            }
            #expect(taken == accepted.utf8.count)
            #expect(answer.agreesToHalfClose)
        }
    }

    @Test("answer: after heartbeats, the first message is the final answer, even if it arrives byte by byte")
    func heartbeats() {
        var input = Array(accepted.replacing("half-close", with: "heartbeat").utf8)
        input += [0x8A, 0, 0x82, 126, 0, UInt8(accepted.utf8.count)]
        input += Array(accepted.utf8)

        var answer = HandshakeAnswer()
        var unread: [UInt8] = []
        var events: [String] = []
        for byte in input {
            unread.append(byte)
            switch unread.withUnsafeBytes({ answer.read($0, key: key) }) {
            case .needsMore: break
            case .failed(let failure): events.append(failure.description)
            case .heartbeat(let taken):
                events.append("heartbeat")
                unread.removeFirst(taken)
            case .upgraded(let taken):
                events.append("upgraded")
                unread.removeFirst(taken)
            }
        }

        #expect(events == ["heartbeat", "heartbeat", "upgraded"])
        #expect(unread.isEmpty && answer.agreesToHalfClose)
    }

    @Test("answer: 101 with a wrong accept value is malformed")
    func wrongAccept() {
        let (reading, _) = read(accepted.replacing("s3pP", with: "AAAA"), split: 10)
        guard case .failed(DialFailure(.invalidUpgrade)) = reading else { Issue.record("\(reading)"); return }
    }

    @Test("answer: the error text of a refusal comes from its JSON body")
    func refused() {
        let body = "{\"error\": \"no available upstreams\"}"
        let text = "HTTP/1.1 502 Bad Gateway\r\nContent-Length: \(body.utf8.count)\r\n\r\n\(body)"
        for split in 0...text.utf8.count {
            let (reading, _) = read(text, split: split)
            guard case .failed(let failure) = reading else {
                Issue.record("split \(split): \(reading)")
                continue
            }
            #expect(failure.status == 502 && failure.refusal?.text == "no available upstreams")
        }
    }

    @Test("answer: a body that is not JSON is quoted")
    func noJSON() {
        let (reading, _) = read("HTTP/1.1 404 Not Found\r\nContent-Length: 4\r\n\r\nnope", split: 3)
        guard case .failed(let failure) = reading else { Issue.record("\(reading)"); return }
        #expect(failure.refusal == Refusal(status: 404, reason: .foreign(.other), text: "received \"nope\""))
    }

    @Test("answer: a response that is not HTTP is malformed at once")
    func noHTTP() {
        let (reading, _) = read("SSH-2.0-OpenSSH\n", split: 16)
        guard case .failed(let failure) = reading, case .malformed = failure.reason
        else { Issue.record("\(reading)"); return }
    }

    private func node(in text: String) -> (id: String?, nodes: Int) {
        let node = read(text, split: 12).1.node
        return (node.id, node.nodes)
    }

    @Test("answer: a node sends its ID and the size of its cluster, in a refusal too")
    func node() {
        let named = "x-piko-node: n1\r\nx-piko-nodes: 3\r\n"
        for text in [
            accepted.replacing("x-piko-half-close: 1\r\n", with: named),
            "HTTP/1.1 409 Conflict\r\nContent-Length: 0\r\n\(named)\r\n",
        ] {
            #expect(node(in: text) == ("n1", 3))
        }
        #expect(node(in: accepted) == (nil, 1))
    }

    @Test("answer: implausible values in a node's response are ignored")
    func wildNode() {
        for (name, id) in [
            ("a,b", nil), ("a b", nil), ("", nil), (String(repeating: "n", count: 257), nil), ("n-1.x", "n-1.x"),
        ] as [(String, String?)] {
            for (count, nodes) in [("0", 1), ("-5", 1), ("many", 1), ("99999999999", 100_000), ("8", 8)] {
                let text = accepted.replacing(
                    "x-piko-half-close: 1", with: "x-piko-node: \(name)\r\nx-piko-nodes: \(count)")
                #expect(node(in: text) == (id, nodes), "\(name) \(count)")
            }
        }
    }

    @Test("failure: only temporary failures are retried")
    func transience() {
        for status in [408, 409, 429, 500, 502, 503, 504] {
            #expect(DialFailure.refused(status: status, text: "").isTransient)
        }
        for status in [400, 401, 403, 404] { #expect(!DialFailure.refused(status: status, text: "").isTransient) }
        #expect(DialFailure.transport(.timeout).isTransient)
    }
}
