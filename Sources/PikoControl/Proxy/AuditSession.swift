// SPDX-License-Identifier: MIT
// What the request path knows of the audit log of an agent. Any thread.

import PikoCore
import PikoEngine

/// A request or a connection in an agent's audit log. Small, because each UDP client has one.
final class AuditSession: Hashable, Sendable {
    let header: SessionHeader
    let startedAt = EventLoop.nanoseconds

    init(_ header: SessionHeader) { self.header = header }

    static func == (one: AuditSession, other: AuditSession) -> Bool { one === other }
    func hash(into hasher: inout Hasher) { hasher.combine(ObjectIdentifier(self)) }
}
