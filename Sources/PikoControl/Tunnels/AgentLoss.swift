// SPDX-License-Identifier: MIT
// Connects tunnels to the search for lost agents (AgentSearch, Succession).

import PikoCore
import PikoDirectory
import PikoEngine
import PikoRuntime

extension AgentLock {
    /// The lock that an agent states, in a scope that only agents of the same tenant and subject share.
    init?(_ stated: AgentLock, of agent: AgentHandshake) {
        let subject = agent.bearer?.subject.map { "\(agent.grant?.identity == nil ? "token" : "login") \($0)" }
        let text = "piko scope \(stated.scope)\n\(agent.tenant)\n\(subject ?? "")"
        guard let scope = WebSocketHandshake.accept(for: text) else { return nil }
        self.init(scope: scope, number: stated.number)
    }
}

extension ServerLoop {
    /// The tunnel's connection has ended.
    func recordLoss(of tunnel: ServerTunnel, error: EngineError?) {
        if !isDraining, !tunnel.wasClosedByNode, !tunnel.isEndAnnounced { seekSuccessor(of: tunnel) }
        guard let listener = tunnel.resumes else { return }

        let wasClosedByAgent = !tunnel.wasClosedByNode && !tunnel.isSilent && error?.cause != .unreachable
        // The stream of a shared connection can end while the connection stays.
        let isOuter = !tunnel.agent.isNested || error == .sessionLost
        let isShortcut = wasClosedByAgent && isOuter && !(tunnel.sharedConnection?.agent ?? tunnel.agent).isBehindProxy
        node.directory.search {
            if isShortcut {
                $0.recordClose(of: listener, now: loop.now)
            } else {
                $0.recordSighting(listener, hadTunnel: true, now: loop.now)
            }
        }
    }

    /// Looks for proof that the agent has exited, if streams or interrupted sessions may wait for it.
    func seekSuccessor(of tunnel: ServerTunnel) {
        guard tunnel.streamCount > 0 || tunnel.resumes != nil && tunnel.requests > 0, let lock = tunnel.agent.lock
        else { return }
        // Forwards know no listener without resumable sessions, so any name will do for it.
        let listener = tunnel.resumes ?? ListenerName(id: "\(lock.number)", endpoint: tunnel.endpoint)
        let lost = LostAgent(listener, lock: lock)
        node.directory.search { $0.succession.recordLoss(of: lost, owner: tunnel.owner, now: loop.now) }
    }
}

extension ServerNode {
    /// Asks possible successors, and aborts the tunnels of agents that have exited. Returns the notes for gossip.
    func updateSuccession(now: Deadline) -> [(note: AgentNote, isSet: Bool)] {
        let actions = directory.search { $0.succession.update(now: now) }
        for lost in actions.questions {
            for id in agents.tunnels(of: lost.listener.endpoint, where: { $0.lock?.canCheck(lost.lock) == true }) {
                post(to: id) { if !$0.isSilent { $0.session?.note(code: lost.lock.noteCode) } }
            }
        }

        for lost in actions.exits {
            for id in agents.tunnels(of: lost.listener.endpoint, where: { $0.lock == lost.lock }) {
                post(to: id) {
                    $0.sharedConnection?.abort()
                    $0.abort()
                }
            }
        }
        return actions.notes
    }
}
