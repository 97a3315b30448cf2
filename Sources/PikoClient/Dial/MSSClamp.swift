// SPDX-License-Identifier: MIT
// Works around a path MTU black hole: a path that drops large packets without an ICMP error. Handshakes pass there, and
// the first large message stalls the connection. So after a stall with much unacknowledged data, the next dial uses
// small segments. If it succeeds, the clamp stays for all later dials of the process. If the server cannot be dialled,
// or the data arrives after all, the cause was an outage. Any thread.

import PikoCore
import Synchronization

/// TCP's maximum segment size (MSS) for connections to one server.
package struct MSSClamp {
    private enum BlackHoleState { case suspected, confirmed }

    /// Fits into IPv6's minimum MTU of 1,280.
    package static let size: UInt16 = 1200
    /// A stall is detected within this time.
    private static let maxDetectionTime: TimeAmount = .seconds(10)
    private static let states = Mutex<[HostPort: BlackHoleState]>([:])

    let server: HostPort

    /// The MSS for the next dial; 0 for the system's default.
    var maxSegment: UInt16 { Self.states.withLock { $0[server] == nil ? 0 : Self.size } }

    func didStall(stuckBytes: Int) {
        if stuckBytes > Int(Self.size) { transition(from: nil, to: .suspected) }
    }

    /// If the server's large packets are dropped, none of ours are stuck, but each resumed connection stalls at once.
    func didStall(afterResumption elapsed: TimeAmount) {
        if elapsed < Self.maxDetectionTime { transition(from: nil, to: .suspected) }
    }

    func didRecover(stuckBytes: Int) {
        if stuckBytes == 0 { transition(from: .suspected, to: nil) }
    }

    func dialDidFail(_ failure: DialFailure) {
        if failure.refusal != nil { return }
        transition(from: .suspected, to: nil)
    }

    /// Returns true if this dial confirms the clamp.
    func dialDidSucceed() -> Bool { transition(from: .suspected, to: .confirmed) }

    @discardableResult
    private func transition(from old: BlackHoleState?, to new: BlackHoleState?) -> Bool {
        Self.states.withLock {
            guard $0[server] == old else { return false }
            $0[server] = new
            return true
        }
    }
}

extension ServerDialSettings {
    var segmentClamp: MSSClamp { MSSClamp(server: url.hostPort) }
}
