// SPDX-License-Identifier: MIT
// The debug line for a decision of the engine. An agent in a customer's network shows them no other way.

import PikoEngine

extension Log {
    package func debug(_ decision: TunnelDecision, endpoint: String) {
        peer(.debug, "tunnel decision") { line in
            line.add("endpoint_id", endpoint)
            switch decision {
            case .waitsForLane(let stream, let sentBytes):
                line.add("decision", "wait for a lane")
                line.add("stream", stream)
                line.add("bytes", sentBytes)
            case .takesLane(let stream, let lane):
                line.add("decision", "take a lane")
                line.add("stream", stream)
                line.add("lane", lane)
            case .borrows(let stream, let bytes):
                line.add("decision", "lend a window")
                line.add("stream", stream)
                line.add("bytes", bytes)
            case .isSilent(let milliseconds):
                line.add("decision", "the peer is unresponsive")
                line.add("silence", nanoseconds: milliseconds * 1_000_000)
            case .losesPackets(let times):
                line.add("decision", "the path loses packets")
                line.add("times", times)
            }
        }
    }
}
