// SPDX-License-Identifier: MIT
// The service of an HTTP listener: the shared HTTP proxy treats each stream as a client's connection and forwards
// requests to the service through a connection pool. Loop-confined.

import PikoClient
import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime

/// Serves streams as HTTP. The proxy and its pool are created with the first stream to save memory: an agent may have
/// thousands of idle tunnels.
final class HTTPService: AgentService {
    private struct Parts {
        let proxy: HTTPProxy
        let pool: ConnectionPool
    }

    private var configuration: ListenerConfiguration
    private let url: ConfiguredURL
    private let tls: TLSIdentity?
    private unowned let owner: AgentLoop
    private let sessions: ListenerAuditLog
    /// nil for health checks.
    private let bandwidth: BandwidthLimiter?
    var outages: OutageMonitor?
    private var parts: Parts?
    private let tap: StreamTap?
    private var hasReportedRedirect = false

    /// `tls`: for a service with an https URL.
    /// `isForChecks`: it serves health checks instead of clients.
    init(
        _ configuration: ListenerConfiguration, url: ConfiguredURL, tls: TLSIdentity?, sessions: ListenerAuditLog,
        bandwidth: BandwidthLimiter?, owner: AgentLoop, isForChecks: Bool = false
    ) {
        self.sessions = sessions
        self.bandwidth = bandwidth
        self.tls = tls
        self.configuration = configuration
        self.url = url
        self.owner = owner
        tap = isForChecks ? nil : owner.observer?.makeTap(for: configuration)
    }

    /// Serves a stream of a health check like a client, but no policy, log or metric knows of it.
    func check(_ stream: Connection) {
        let parts = parts ?? makeChecks()
        self.parts = parts
        parts.proxy.serve(stream, as: .nodeStream)
    }

    private func makeChecks() -> Parts {
        var (settings, pooling) = (settings, pooling)
        // The path of a health check is the service's own, and the check has its own timeout.
        (settings.strippedPath, settings.timeout) = ("", .zero)
        // An idle connection would not show whether the service accepts new ones.
        (pooling.maxIdle, pooling.trial) = (0, .zero)
        let pool = ConnectionPool(pooling, loop: owner.loop, log: .quiet)
        pool.detectsTLS = true
        pool.hint = { [names = owner.names, url] in $0.serviceHint(names, url: url) }
        pool.outages = outages
        let proxy = HTTPProxy(
            settings, phases: AgentRequestPhaseHooks(pathPrefix: url.path), loop: owner.loop, index: owner.index,
            provider: pool, heads: owner.heads, owner: self, log: .quiet, metrics: nil, accessLog: nil)
        return Parts(proxy: proxy, pool: pool)
    }

    private func makeParts() -> Parts {
        let log = owner.log.named("proxy")
        let pool = ConnectionPool(pooling, loop: owner.loop, log: log)
        pool.detectsTLS = true
        pool.hint = { [names = owner.names, url] in $0.serviceHint(names, url: url) }
        pool.outages = outages
        pool.bandwidth = bandwidth
        pool.bufferOwner = { [unowned owner, endpoint = configuration.endpointID] in owner.bufferOwner(of: endpoint) }
        pool.heldDescriptors = { [weak self] in self.map { $0.owner.hasSeveralListeners ? $0.count : 0 } ?? 0 }
        pool.onUnreached = { [unowned owner, endpoint = configuration.endpointID] in
            owner.faults.countService(of: endpoint)
        }
        let accessLog = AccessLog(log: log, configuration: configuration.accessLog, on: owner.loop)
        accessLog.showsEndpoint = !log.isForPeople || owner.configuration.listeners.count > 1
        let phases = AgentRequestPhaseHooks(pathPrefix: url.path)
        (phases.sessions, phases.audit) = (sessions, audit)
        phases.outages = outages
        phases.onRedirect = { [weak self] in self?.checkRedirect(of: $0) }
        let proxy = HTTPProxy(
            settings, policies: configuration.policies, phases: phases, loop: owner.loop,
            index: owner.index, provider: pool, heads: owner.heads, owner: self, log: log,
            metrics: owner.metrics(for: configuration.endpointID), accessLog: accessLog)
        return Parts(proxy: proxy, pool: pool)
    }

    private func checkRedirect(of client: ClientConnection) {
        guard !hasReportedRedirect, client.proxy.isRedirectedToService(client) else { return }
        hasReportedRedirect = true
        owner.log.named("proxy").warn("service redirects to its own address") {
            $0.add("endpoint_id", configuration.endpointID)
            $0.add("addr", url.hostPort.description)
            $0.add("hint", "--host-header rewrite (host_header: rewrite) translates such redirects for clients")
        }
    }

    private var audit: RequestAuditLogger? {
        RequestAuditLogger(configuration, sessions: sessions, logsToTerminal: owner.log.isForPeople)
    }

    private var settings: HTTPProxySettings {
        var settings = HTTPProxySettings()
        settings.timeout = TimeAmount(configuration.timeout)
        settings.speaksOnlyHTTP1 = configuration.upstreamProtocol == .http1 && tls == nil
        settings.strippedPath = configuration.strippedPath
        settings.checksForms = !configuration.allowRequests.isEmpty
        settings.permissions = configuration.permissions
        settings.view = ServiceView(configuration)
        settings.addressView = ServiceView(configuration, isForAddresses: true)
        return settings
    }

    private var pooling: ConnectionPoolSettings {
        let client = configuration.httpClient
        var pooling = ConnectionPoolSettings(
            host: url.host, port: url.port, dialTimeout: configuration.dialTimeout)
        pooling.trial = .milliseconds(20)
        pooling.serverName = configuration.serverName
        pooling.idleTimeout = TimeAmount(client.idleConnTimeout)
        pooling.maxIdle = client.maxIdleConns
        pooling.tls = tls
        pooling.speaksH2C = configuration.upstreamProtocol == .h2c
        pooling.probeIdle = TimeAmount(client.keepAliveTimeout)
        pooling.dialsNarrow = configuration.dialsNarrow
        return pooling
    }

    func configure(_ configuration: ListenerConfiguration) {
        let hasNewRules = configuration.allowRequests != self.configuration.allowRequests
        self.configuration = configuration
        guard let parts else { return }
        parts.proxy.configure(settings, policies: configuration.policies)
        parts.proxy.accessLog?.configure(configuration.accessLog)
        parts.pool.configure(pooling)
        (parts.proxy.phases as? AgentRequestPhaseHooks)?.audit = audit
        guard hasNewRules, !configuration.allowRequests.isEmpty else { return }
        // The list permits no upgrades, and these would never end.
        parts.proxy.forEachConnection { if $0.isUpgraded { $0.cut() } }
    }

    func serve(_ stream: Connection, header: StreamAuditHeader?) {
        if let tap { _ = tap.recorder.startRecording(stream, label: tap.label) }
        accept(stream, namesCaller: header != nil)
    }

    private func accept(_ stream: Connection, namesCaller: Bool) {
        let parts = parts ?? makeParts()
        self.parts = parts
        let client = parts.proxy.add(ClientConnection(stream, proxy: parts.proxy, as: .nodeStream))
        client.namesCaller = namesCaller
        client.start()
    }

    /// Serves a stream of the observer, if `listener` is the label of this tap. Returns the id of its record.
    func inject(into listener: UInt32, as label: UInt32, open: (EventLoop) -> Connection?) -> UInt64? {
        guard let tap, tap.label == listener, let stream = open(owner.loop) else { return nil }
        let record = tap.recorder.startRecording(stream, label: label)
        accept(stream, namesCaller: false)
        return record
    }

    /// Remembers where clients reach the endpoint.
    func learn(_ url: String) {
        if let tap { owner.observer?.setPublicURL(url, forTapLabel: tap.label) }
    }

    func drain() { parts?.proxy.drain() }

    func abortSessions() {
        parts?.proxy.forEachConnection { $0.cut() }
        parts?.pool.closeIdle()
    }

    func end() {
        parts?.proxy.abortAll()
        parts?.pool.drain()
    }

    var count: Int { parts?.proxy.connectionCount ?? 0 }

    func count(begunBy time: Deadline) -> Int { parts?.proxy.countInFlightRequests(begunBy: time).earlier ?? 0 }
}

extension HTTPService: ProxyOwner {
    func streamWillCount(for endpoint: String) -> Bool { true }
    func clientDidEnd() { owner.streamDidEnd() }

    /// Streams of a tunnel stay on its loop.
    func move(_ moving: MovingConnection, _ arrival: ClientArrival, to loop: Int) -> Bool { false }
}
