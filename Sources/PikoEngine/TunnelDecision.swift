// SPDX-License-Identifier: MIT
// What the engine has concluded about a tunnel. Only logs read it.

internal import CUV

public enum TunnelDecision: Sendable {
    case waitsForLane(stream: UInt32, sentBytes: UInt64)
    case takesLane(stream: UInt32, lane: UInt64)
    case borrows(stream: UInt32, bytes: UInt64)
    case isSilent(milliseconds: UInt64)
    /// The path has lost packets so many times in quick succession, without a queue.
    case losesPackets(times: UInt64)

    init(_ kind: cuv_decision, stream: UInt32, value: UInt64) {
        switch kind {
        case CUV_STREAM_WAITS_FOR_LANE: self = .waitsForLane(stream: stream, sentBytes: value)
        case CUV_STREAM_TAKES_LANE: self = .takesLane(stream: stream, lane: value)
        case CUV_STREAM_BORROWS: self = .borrows(stream: stream, bytes: value)
        case CUV_PEER_IS_SILENT: self = .isSilent(milliseconds: value)
        case CUV_PATH_LOSES_PACKETS: self = .losesPackets(times: value)
        default: preconditionFailure("unknown decision")
        }
    }
}
