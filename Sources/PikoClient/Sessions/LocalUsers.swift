// SPDX-License-Identifier: MIT
// Which users may connect to a temporary port, of a forward's command or of the SDK. Any thread.

import PikoCore
import PikoEngine
import Synchronization

/// Admits this process's user, root, and the users of its descendants, as under `sudo -u`.
public final class LocalUsers: Sendable {
    private let onFirstRefusal: @Sendable (_ user: UInt32) -> Void
    private let admitted: Mutex<Set<UInt32>> = Mutex([0, ThisProcess.userID])
    private let hasWarned: Atomic<Bool> = Atomic(false)

    public init(onFirstRefusal: @escaping @Sendable (_ user: UInt32) -> Void) { self.onFirstRefusal = onFirstRefusal }

    /// Also true if the kernel cannot tell whose socket it is.
    /// - Parameter mayOnlySend: whether the intended client may close without a response. A closed socket has no user.
    public func admits(_ client: Connection, of service: ServiceProtocol, mayOnlySend: Bool = true) -> Bool {
        let user: UInt32
        switch Self.owner(of: client, service) {
        case .unknown: return true
        case .closed: return mayOnlySend
        case .user(let owner): user = owner
        }

        if admitted.withLock({ $0.contains(user) }) { return true }
        if RunningProcess.all.contains(where: { $0.userID == user && Self.isDescendant($0) }) {
            admitted.withLock { _ = $0.insert(user) }
            return true
        }

        // A descendant that only sends may have exited during the search.
        if mayOnlySend, Self.owner(of: client, service) != .user(user) { return true }
        if !hasWarned.exchange(true, ordering: .relaxed) { onFirstRefusal(user) }
        return false
    }

    private enum Owner: Equatable {
        case unknown, closed
        case user(UInt32)
    }

    private static func owner(of client: Connection, _ service: ServiceProtocol) -> Owner {
        guard let peer = client.peerAddress, let local = client.localAddress else { return .closed }
        // A listener is not the client, whose socket is gone or on another machine.
        guard let socket = SystemSocket.find(at: peer, connectedTo: local, isUDP: service == .udp),
            service == .udp || socket.remote.port != 0
        else { return .unknown }
        return socket.isOpen ? .user(socket.user) : .closed
    }

    private static func isDescendant(_ process: RunningProcess) -> Bool {
        let line = sequence(first: process) { child in child.parentID.map { RunningProcess(id: $0) } }
        // The limit ends a cycle, which reused ids could form.
        return line.prefix(256).contains { $0.id == Int(ThisProcess.id) }
    }
}
