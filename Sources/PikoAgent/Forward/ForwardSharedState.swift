// SPDX-License-Identifier: MIT
// What the main thread and all loops of a forward share. Any thread.

import PikoClient
import PikoCore
import PikoRuntime
import Synchronization

final class ForwardSharedState: Sendable {
    let log: Log
    /// Spells settings in messages as flags or as configuration keys, whichever the user uses.
    let names: SettingNameFormatter
    let mainThread = MainThread()
    let status = ProcessStatus(of: .forward)
    let affinity = AgentAffinity()
    let counters: ForwardCounters = ForwardCounters()
    let users: LocalUsers
    /// Whether any client has connected to a local port.
    private let hasAccepted = Atomic(false)
    /// Whether the command was started.
    private let hasRunCommand = Atomic(false)
    private let uploadLosses = Mutex<[String: UploadLosses]>([:])
    private let reached = Mutex<Set<String>>([])
    private let exitStatus = Mutex<Int32?>(nil)

    init(log: Log, names: SettingNameFormatter) {
        self.log = log
        self.names = names
        users = LocalUsers { user in
            log.named("forward").warn("refused another user at a temporary port") {
                $0.add("uid", Int(user))
                $0.add("hint", "to admit all users, name a port: piko forward PORT ENDPOINT -- COMMAND")
            }
        }
    }

    /// Records that an agent of the endpoint was reached. That proves that the server is reachable, too.
    func didReachEndpoint(_ endpoint: String) {
        reached.withLock { _ = $0.insert(endpoint) }
        status.recordDisconnected([])
        status.clearFailure(of: endpoint)
    }

    func wasReached(_ endpoint: String) -> Bool { reached.withLock { $0.contains(endpoint) } }

    func didAcceptClient() { hasAccepted.store(true, ordering: .relaxed) }

    func didRunCommand() { hasRunCommand.store(true, ordering: .relaxed) }

    /// Whether the command has run but never connected to the forward.
    var wasBypassed: Bool {
        guard hasRunCommand.load(ordering: .relaxed) else { return false }
        return !hasAccepted.load(ordering: .relaxed)
    }

    func trackUpload(to endpoint: String, seesEarlyBytes: Bool) -> UploadTracker {
        let number: Int = uploadLosses.withLock { $0[endpoint, default: UploadLosses()].accept() }
        return UploadTracker(
            seesEarlyBytes: seesEarlyBytes, hasClientExited: { self.commandStatus != nil },
            onEvent: { event in self.uploadLosses.withLock { $0[endpoint]?.record(event, of: number) } })
    }

    func recordLostUpload(to endpoint: String) {
        uploadLosses.withLock { $0[endpoint, default: UploadLosses()].record(.lost, of: 0) }
    }

    /// What has gone wrong with the command's connections; nil if nothing has.
    var sessionFailure: (reason: String, connections: Int)? {
        uploadLosses.withLock { UploadLosses.failure(of: $0.values) }
    }

    /// Sets the exit status of a forward with a command. Only the first call has an effect.
    func setExitStatus(_ status: Int32) { exitStatus.withLock { $0 = $0 ?? status } }

    var commandStatus: Int32? { exitStatus.withLock { $0 } }
}
