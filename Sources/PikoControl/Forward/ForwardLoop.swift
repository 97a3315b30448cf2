// SPDX-License-Identifier: MIT
// The part of a forward that lives on one worker loop: its listeners and open connections. Loop-confined. Each client
// connection is joined to a WebSocket to the server's proxy port; flows copy the payload.

import Glibc
import PikoClient
import PikoCore
import PikoEngine

/// The forward's state on one worker loop.
final class ForwardLoop: EndingLoop {
    let loop: EventLoop
    private let openConnections = OpenConnections()
    private var forwarded: [ObjectIdentifier: ForwardedConnection] = [:]
    private var configuration: ForwardConfiguration
    /// Used if the server's URL is https, which may change with a configuration reload.
    private let tls: TLSIdentity
    private let log: Log
    private let mainThread: MainThread
    /// How the user names the settings.
    private let names: SettingNames
    private let status: StatusFile
    private var listeners: [Listener] = []
    private var packetPorts: [PacketPort] = []
    private let packetClients = OpenConnections()
    /// Asks the server about the endpoints at the start.
    private var probe: WebSocketDial?
    /// Milliseconds until a server that was not reached is asked again, for `piko forward status`.
    private static let pause: UInt64 = 10_000
    private var nextProbe: Timer?
    /// The paths of Unix sockets, which are deleted when draining.
    private var sockets: [SocketFile] = []
    private var isStopping = false
    private let spares: SpareDialer

    init(
        loop: EventLoop, configuration: ForwardConfiguration, tls: TLSIdentity, log: Log, names: SettingNames,
        status: StatusFile, mainThread: MainThread, spare: SpareConnection
    ) {
        spares = SpareDialer(spare, on: loop)
        self.status = status
        self.names = names
        self.mainThread = mainThread
        self.tls = tls
        self.loop = loop
        self.configuration = configuration
        self.log = log.named("forward")
        openConnections.onEmpty = { mainThread.wake() }
    }

    /// Applies a new configuration to later connections.
    func configure(_ configuration: ForwardConfiguration) {
        self.configuration = configuration
        spares.discard()
    }

    func listen(for port: PortConfiguration, at address: SocketAddress) throws(EngineError) {
        if port.protocol == .udp {
            return packetPorts.append(
                try PacketPort.listen(at: address, on: loop) { [unowned self] in
                    accept($0, endpoint: port.endpointID, .udp)
                })
        }
        let listener = try Listener.listen(at: address, on: loop) { [unowned self] in
            accept($0, endpoint: port.endpointID)
        }
        listeners.append(listener)
    }

    func listen(atSocket path: String, endpoint: String) throws(EngineError) {
        let listener = try Listener.listen(atSocket: path, on: loop) { [unowned self] in
            accept($0, endpoint: endpoint)
        }
        listeners.append(listener)
        sockets.append(SocketFile(path))
    }

    /// Joins standard input and output with an endpoint. The process ends when the output has taken the last byte.
    func joinStandard(to endpoint: String) {
        let end = StandardEnd(mainThread)
        do throws(EngineError) {
            let client = try Connection.standard(on: loop) { [log, openConnections] error in
                // A reader that has closed its pipe knows that the rest is missing.
                if let error, error.code != -EPIPE, error != .aborted {
                    log.error("standard input or output failed") { $0.add("error", error.description) }
                }
                end.partDidEnd(isClean: error == nil)
                openConnections.remove(end)
            }
            // The grace period also covers output that waits for its reader.
            openConnections.add(end) { [unowned openConnections] in openConnections.remove(end) }
            accept(client, endpoint: endpoint, standard: end)
        } catch {
            log.error("standard input and output not opened") { $0.add("error", error.description) }
            mainThread.fail()
        }
    }

    /// Says what the clients of these endpoints would meet, so that people need not wait for the first one.
    /// - Parameter isRepeated: the log says already that the server was not reached.
    func ask(about ports: ArraySlice<PortConfiguration>, isRepeated: Bool = false) {
        guard let port = ports.first else { return }
        do throws(DialFailure) {
            probe = try settings(port.protocol).ask(about: port.endpointID, on: loop) { [unowned self] in
                probe = nil
                answered($0, about: ports, isRepeated)
            }
        } catch {
            answered(error, about: ports, isRepeated)
        }
    }

    private func answered(_ failure: DialFailure?, about ports: ArraySlice<PortConfiguration>, _ isRepeated: Bool) {
        let isReached = failure?.isOfEndpoint ?? true
        if let failure, isReached || !isRepeated {
            log(.notReached(failure), of: ports[ports.startIndex].endpointID)
        }
        if failure == nil { status.note([]) }
        if isReached { return ask(about: ports.dropFirst()) }
        // The others would only say the same about the server.
        nextProbe = Timer(on: loop) { [unowned self] in ask(about: ports, isRepeated: true) }
        nextProbe?.arm(Self.pause)
    }

    /// Connections no longer resume. A supervisor may kill the process, and the agent must not wait for them then.
    func announceStop() {
        isStopping = true
        spares.stop()
        for connection in forwarded.values { connection.drain() }
    }

    /// Stops accepting connections; open ones continue, except those that are interrupted.
    func drain() {
        probe?.cancel()
        probe = nil
        nextProbe = nil
        spares.stop()
        for listener in listeners { listener.close() }
        listeners = []
        for port in packetPorts { port.close() }
        packetClients.abortAll()
        packetPorts = []
        for socket in sockets { socket.remove() }
        sockets = []
    }

    /// The number of open connections.
    var busyCount: Int { openConnections.count }

    /// UDP clients never finish, so nothing waits for them.
    func openCount(begunBy time: UInt64) -> Int {
        max(0, openConnections.count(begunBy: time) - packetClients.count(begunBy: time))
    }

    /// Aborts all open connections.
    func end() { openConnections.abortAll() }

    func cut() { end() }

    var isEnded: Bool { busyCount == 0 }

    private func accept(
        _ client: Connection, endpoint: String, _ service: ServiceProtocol = .tcp, standard: StandardEnd? = nil
    ) {
        let forwarded = ForwardedConnection(client)
        openConnections.add(forwarded) { forwarded.abort() }
        self.forwarded[ObjectIdentifier(forwarded)] = forwarded
        if service == .tcp, standard == nil { forwarded.spares = spares }
        if service == .udp {
            forwarded.restAfterFailure = 1_000
            packetClients.add(forwarded) { forwarded.abort() }
        }
        forwarded.onInterruption = { [log, names, url = configuration.connect.url] failure in
            log.peer(.warn, .connectionInterrupted) {
                $0.add("endpoint_id", endpoint)
                $0.add("url", url.description)
                if let failure { $0.add("error", failure.description) }
                if let hint = failure?.hint(url, .proxy, names) { $0.add("hint", hint) }
            }
        }
        forwarded.onResume = { [log] pause in
            log.write(.info, .connectionResumed) {
                $0.add("endpoint_id", endpoint)
                $0.add("pause_ms", pause)
            }
        }
        forwarded.start(endpoint, settings(service)) { [unowned self, unowned forwarded] in
            openConnections.remove(forwarded)
            packetClients.remove(forwarded)
            self.forwarded[ObjectIdentifier(forwarded)] = nil
            let isClean = if case .closed(let end) = $0 { end.error == nil } else { false }
            if standard == nil || !isClean { log($0, of: endpoint, service) }
            standard?.partDidEnd(isClean: isClean)
        }
    }

    private func settings(_ service: ServiceProtocol) -> EndpointDial {
        let connect = configuration.connect
        var settings = EndpointDial(ServerLink(connect, tls: tls.source))
        settings.timeout = connect.timeout.wholeMilliseconds
        settings.service = service
        // Packets that are old are worth nothing.
        settings.resumeTimeout = service == .udp || isStopping ? 0 : connect.resume.wholeMilliseconds
        return settings
    }

    private func log(_ end: ForwardedConnection.End, of endpoint: String, _ service: ServiceProtocol = .tcp) {
        switch end {
        case .closed(let end):
            status.note([])
            let isLost = end.error?.isOfInterruption ?? false
            log.write(isLost ? .warn : log.isForPeople ? .info : .debug, .connectionEnded) {
                $0.add("endpoint_id", endpoint)
                if service == .udp { $0.add("protocol", "udp") }
                $0.add("sent", end.sent)
                $0.add("received", end.received)
                $0.add("duration", nanoseconds: end.nanoseconds)
                if let error = end.error { $0.add("error", error.description) }
            }
        case .notReached(let failure):
            let url = configuration.connect.url
            // A missing endpoint is not the fault of this process.
            status.note(failure.isOfEndpoint ? [] : [failure.description])
            log.peer(.warn, failure.isOfEndpoint ? .endpointNotReached : .serverNotReached) {
                $0.add("endpoint_id", endpoint)
                $0.add("url", url.description)
                $0.add("error", failure.description)
                if let hint = failure.hint(url, .proxy, names) { $0.add("hint", hint) }
            }
        case .cancelled: break
        }
    }
}

extension DialFailure {
    /// Whether the server was reached, but not the endpoint.
    fileprivate var isOfEndpoint: Bool {
        if case .refused(let status, _) = self { status == 403 || status == 502 || status == 504 } else { false }
    }
}

/// Ends `piko forward -` when both of its parts have ended: the connection, and the copying to standard output.
private final class StandardEnd {
    private let mainThread: MainThread
    private var openParts = 2
    private var hasFailed = false

    init(_ mainThread: MainThread) { self.mainThread = mainThread }

    func partDidEnd(isClean: Bool) {
        hasFailed = hasFailed || !isClean
        openParts -= 1
        guard openParts == 0 else { return }
        if hasFailed { mainThread.fail() } else { mainThread.signalled() }
    }
}

/// The file of a Unix socket that this process has made.
private struct SocketFile {
    let path: String
    private let inode: UInt64?

    init(_ path: String) {
        self.path = path
        inode = Self.inode(of: path)
    }

    private static func inode(of path: String) -> UInt64? {
        var status = stat()
        return lstat(path, &status) == 0 ? UInt64(status.st_ino) : nil
    }

    /// Removes the file, unless another process has replaced it.
    func remove() {
        if inode != nil, inode == Self.inode(of: path) { unlink(path) }
    }
}
