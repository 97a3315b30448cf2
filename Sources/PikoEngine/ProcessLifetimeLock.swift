// SPDX-License-Identifier: MIT
// The lock that this process holds until it exits (cuv_life_lock.h). Any thread.

internal import CUV
import PikoCore

/// A lock that the system releases when the process exits. It lets a new agent prove that its predecessor is gone.
public enum ProcessLifetimeLock {
    /// The lock of this process. It is acquired on first use and never released; nil if the system has no such locks.
    public static let own: AgentLivenessLock? = {
        var text = [CChar](repeating: 0, count: 256)
        guard cuv_life_lock_read_scope_id(&text, text.count) else { return nil }

        // Send only a digest, because the server need not learn the boot id or the host name.
        let machine = String(decoding: text.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
        guard let scope = PeerDigest.of(machine, for: "lock") else { return nil }

        for _ in 0..<8 {
            let number = UInt32.random(in: AgentLivenessLock.numbers)
            if cuv_life_lock_take(number) { return AgentLivenessLock(scope: scope, number: number) }
        }
        return nil
    }()

    /// Returns true only if the other process of this machine that held this lock has certainly exited.
    public static func isFree(number: UInt32) -> Bool {
        own != nil && own?.number != number && cuv_life_lock_is_free(number)
    }
}
