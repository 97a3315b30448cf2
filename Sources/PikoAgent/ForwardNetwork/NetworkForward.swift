// SPDX-License-Identifier: MIT
// `piko forward network`: receives the socket calls of the command, and carries out what `NetworkRouter` decides. Lives
// on the first loop of a forward, so that all sessions share one connection.

import PikoClient
import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime

package final class NetworkForward {
    typealias Call = SocketInterceptor.Call

    /// The id of its `LocalPort`, which is its line in `piko forward status`.
    private static let portID: Int = 0

    var router: NetworkRouter
    private unowned let owner: ForwardLoop
    private let shared: ForwardSharedState
    private let log: Log
    private let port: LocalPort
    private var parts: (interceptor: SocketInterceptor, nameServer: NameServer, ports: StandInPorts)?
    /// By subject, what was last logged about it. Drivers retry many times a second.
    private var reported: RecentValues<String, String> = RecentValues(capacity: 4096)

    /// Throws if this system cannot intercept a command's connections. Main thread.
    package static func checkSupport() throws(ConfigurationError) {
        guard let missing = SocketInterceptor.missingRequirement() else { return }
        throw ConfigurationError("forward network needs \(missing); use 'piko forward proxy' instead")
    }

    init(_ configuration: ForwardConfiguration, owner: ForwardLoop, shared: ForwardSharedState) {
        func text(of path: String) -> String {
            String(decoding: FileSystem.contentsIfReadable(of: path) ?? [], as: UTF8.self)
        }

        let names: LocalNames = LocalNames(
            resolverFile: text(of: "/etc/resolv.conf"), hostsFile: text(of: "/etc/hosts"),
            hostName: ThisMachine.hostNames.last?.trimmed ?? "",
            commandLine: String(decoding: (configuration.command?.words ?? []).flatMap { $0 + [0] }, as: UTF8.self))
        router = NetworkRouter(names: names, exceptions: NetworkExceptions(configuration.exceptions))
        self.owner = owner
        self.shared = shared
        log = shared.log.named("forward")
        port = LocalPort(endpoint: configuration.networkEndpoint, address: nil)
        port.source = "the command's connections"
        owner.add(port, as: Self.portID)
    }

    func start() throws(EngineError) {
        let interceptor: SocketInterceptor = try SocketInterceptor(on: owner.loop) { [unowned self] in receive($0) }
        let nameServer: NameServer = NameServer(interceptor: interceptor) { [unowned self] query in
            let answer: DNSQuery.Answer = router.answer(to: query, now: owner.loop.now)
            if answer == .serverFailure { reportNoStandIn(for: query.name ?? "", error: .limit) }
            return answer
        }
        parts = (interceptor, nameServer, StandInPorts(owner: self, interceptor: interceptor, on: owner.loop))
        try nameServer.listen(on: owner.loop)
    }

    /// The command has started. If this fails, so do its calls.
    func watch(listener: Int32) {
        do throws(EngineError) {
            try parts?.interceptor.watch(listener: listener)
        } catch {
            log.write(.error, .forwardFailed) { $0.add("error", error.description) }
        }
    }

    /// Whether the command has closed a connection that has no session yet.
    var hasWaitingUpload: Bool { parts?.ports.hasOrphans ?? false }

    /// Refuses new connections, such as those of a daemon that the command has left behind.
    func drain() { parts?.ports.close() }

    func end() {
        drain()
        parts?.nameServer.close()
        parts = nil
    }

    // MARK: Calls

    private func receive(_ call: Call) {
        guard let (interceptor, nameServer, _) = parts else { return }
        switch call.kind {
        case .connectTCP: connect(call)
        case .connectUnix(let path):
            switch NetworkRouter.route(ofUnixSocket: path) {
            case .direct: interceptor.pass(call)
            case .nameService: interceptor.fail(call, with: .noSuchFile)
            case .database:
                if isNew("database", about: path) {
                    log.warn("refused a connection to a local database") { $0.add("path", path) }
                }
                interceptor.fail(call, with: .accessDenied)
            }
        case .sendUDP where NetworkRouter.isForNameServer(udp: AddressAndPort(call.address)):
            if let error = nameServer.redirect(call, isUDP: true) { reportUnreadable(call, error: error) }
        case .sendUDP:
            nameServer.forget(call.socket)
            interceptor.pass(call)
        case .receiveUDP: nameServer.passReceive(call)
        case .unreadable(let error):
            reportUnreadable(call, error: error)
            interceptor.fail(call, with: error)
        }
    }

    private func connect(_ call: Call) {
        guard let (interceptor, nameServer, ports) = parts else { return }
        let destination: AddressAndPort = AddressAndPort(call.address)
        let needsIPv6: Bool = !destination.address.isIPv4

        switch router.route(ofTCP: destination, mark: call.mark) {
        case .listener(let target):
            ports.connect(call, to: StandInPorts.Key(target: target, isExcepted: false, needsIPv6: needsIPv6))
        case .excepted(let target):
            ports.connect(call, to: StandInPorts.Key(target: target, isExcepted: true, needsIPv6: needsIPv6))
        case .direct: interceptor.pass(call)
        case .nameServer:
            if let error = nameServer.redirect(call, isUDP: false) { reportUnreadable(call, error: error) }
        case .ambiguous(let names):
            if isNew("ambiguous", about: destination.address.description) {
                log.warn("refused an address that /etc/hosts has for several hosts") {
                    $0.add("addr", destination.address.description)
                    $0.add("hosts", names.joined(separator: ", "))
                }
            }
            interceptor.fail(call, with: SocketInterceptor.connectionRefused)
        case .invalid: interceptor.fail(call, with: SocketInterceptor.connectionRefused)
        }
    }

    // MARK: Sessions

    func open(_ session: ForwardedConnection, to key: StandInPorts.Key) {
        guard key.isExcepted else { return owner.start(session, at: port, target: key.target) }
        owner.startDirect(session, to: key.target) { [unowned self] failure in
            guard isNew(failure.description, about: key.target.description) else { return }
            log.warn("excepted target not reached") {
                $0.add("target", key.target.description)
                $0.add("error", failure.description)
            }
        }
    }

    /// Only from now on can bytes be lost: the command itself sees a refused connect.
    func join(_ client: Connection, with session: ForwardedConnection, to key: StandInPorts.Key) {
        // By target, because a session with another target is no retry.
        session.upload = shared.trackUpload(
            to: "\(key.isExcepted ? "" : port.endpoint)/\(key.target)",
            seesEarlyBytes: session.readsWhileOpening, isDirect: key.isExcepted)
        session.attach(client)
    }

    func didRefuseConnect(to key: StandInPorts.Key) {
        if !key.isExcepted { shared.recordRefusedConnect(to: port.endpoint) }
    }

    // MARK: Messages

    /// Whether a failure should be logged: it is not the one that was last logged about its subject.
    func isNew(_ failure: String, about subject: String) -> Bool {
        exchange(&reported[subject], with: failure) != failure
    }

    /// The target's next failure is logged again.
    func didReach(_ key: StandInPorts.Key) { reported[key.target.description] = nil }

    func reportUnreadable(_ call: Call, error: EngineError) {
        guard isNew(error.description, about: "/unreadable") else { return }
        log.warn("refused the connections of a process that cannot be inspected") {
            $0.add("pid", Int(call.thread))
            $0.add("error", error.description)
        }
    }

    func reportNoStandIn(for target: String, error: EngineError) {
        guard isNew(error.description, about: "/stand-in") else { return }
        log.warn("no stand-in for a target") {
            $0.add("target", target)
            $0.add("error", error.description)
        }
    }

    func reportLoss(to target: NetworkTarget) {
        shared.recordLostUpload(to: port.endpoint)
        guard isNew("stranger", about: "/orphans") else { return }
        log.warn("dropped a connection that cannot be told from a stranger's") { $0.add("target", target.description) }
    }
}
