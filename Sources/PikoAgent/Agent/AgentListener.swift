// SPDX-License-Identifier: MIT
// One listener of an agent: keeps the tunnels for its endpoint and passes their streams to the service. Loop-confined.
// HTTP streams go to the shared HTTP proxy; each TCP stream gets its own connection to the service.

import PikoClient
import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime

/// A listener of this agent.
final class AgentListener: UpstreamTunnelsHandler {
    /// In effect: `enabled` is the position of the switch.
    private(set) var configuration: ListenerConfiguration
    /// The endpoint id as configured, with `*` for the name of a device.
    private(set) var configuredID: String
    /// `enabled` as configured. The switch file can override it.
    private var isConfiguredOn: Bool
    let sessions: ListenerAuditLog
    /// The end of the open support window.
    private(set) var windowEnd: WallTime?
    /// Runs from the moment at which the listener is removed or replaced, until its sessions are aborted.
    private var expiry: (timer: Timer, at: Deadline)?
    private let log: Log
    private unowned let owner: AgentLoop
    private(set) var tunnels: UpstreamTunnels?
    private let service: AgentService
    /// A successor takes it over, so that both listeners together keep one limit.
    let bandwidth: BandwidthLimiter
    private var ownsBandwidth = true
    private var throttling: ThrottleMonitor?
    private var health: HealthCheck?
    /// Why the last dial to the server failed; nil once a tunnel has opened.
    private var lastFailure: DialFailure?
    private var publicHosts: [String]?
    /// Whether `piko agent enable` keeps the listener open, with no end, although the configuration disables it.
    private var isOverridden = false
    /// Warnings whose end has to be logged too.
    private var isLoggedAsDisconnected = false
    private var isRenewalLoggedAsFailed = false
    private var hasToldOfSharing = false
    private var hasToldOfCertificate = false
    private var nextLimitWarning: Deadline = .distantPast
    private var nextLaneReport: Deadline = .distantPast
    /// Whether the listener was removed from the configuration. It then accepts no new streams and ends after its last
    /// one.
    private(set) var isLeaving = false
    /// The old listener of this endpoint, and the timer after which it leaves.
    private var replaced: AgentListener?
    private var replacement: Timer?
    /// Whether its first dial can end the process (`connect.once`).
    private let mayFail: Bool

    /// `old`: a listener of the same endpoint, which leaves when this one has been usable for a second.
    init(
        _ configuration: ListenerConfiguration, pattern: ListenerConfiguration, owner: AgentLoop,
        replacing old: AgentListener?
    ) {
        replaced = old
        configuredID = pattern.endpointID
        isConfiguredOn = pattern.enabled
        mayFail = !owner.isConfigured
        self.configuration = configuration
        self.owner = owner
        log = owner.log.named("agent")
        sessions = ListenerAuditLog(
            endpoint: configuration.endpointID, serviceProtocol: configuration.protocol, log: owner.log,
            lost: owner.faults.lostAuditLines, on: owner.loop)
        let predecessor = configuration.protocol == .udp ? nil : old
        predecessor?.ownsBandwidth = false
        bandwidth = predecessor?.bandwidth ?? BandwidthLimiter(on: owner.loop)
        service = Self.service(configuration, sessions, bandwidth: bandwidth, owner: owner)
        // The first position is compared with this one.
        self.configuration.enabled = true
    }

    private static func service(
        _ configuration: ListenerConfiguration, _ sessions: ListenerAuditLog, bandwidth: BandwidthLimiter,
        owner: AgentLoop
    ) -> any AgentService {
        var url: ConfiguredURL {
            guard let url = configuration.service else {
                preconditionFailure("the configuration's check admits no such address")
            }
            return url
        }
        return switch configuration.protocol {
        case .http:
            HTTPService(
                configuration, url: url, tls: owner.tls.service(of: configuration), sessions: sessions,
                bandwidth: bandwidth, owner: owner)
        case .tcp, .tls: TCPService(configuration, url: url, sessions: sessions, bandwidth: bandwidth, owner: owner)
        case .udp: UDPService(configuration, url: url, sessions: sessions, owner: owner)
        case .network: NetworkListenerService(configuration, sessions: sessions, bandwidth: bandwidth, owner: owner)
        }
    }

    func start() {
        if let notice = configuration.hostNotice, notice != replaced?.configuration.hostNotice {
            log.write(.info, "the service gets the client's Host header") {
                $0.add("endpoint_id", configuration.endpointID)
                $0.add("hint", notice)
            }
        }

        tunnels = UpstreamTunnels(
            settings, in: owner.sharedConnections, after: owner.dials, on: owner.loop, handler: self)
        tunnels?.isInUse = owner.isInUse
        service.outages = configuration.service.map {
            OutageMonitor($0.hostPort, on: owner.loop) { [weak self] outage in
                if outage != .ended { self?.health?.serviceDidStop() }
                self?.tunnels?.report(outage)
            }
        }
        service.outages?.isSticky = configuration.sticky
        service.outages?.onError = { [weak self] in self?.tunnels?.report($0) }
        service.outages?.onDialHealth = { [weak self] in self?.tunnels?.dialHealth = $0 }
        service.outages?.onRecovery = { [log, configuration] in
            log.serviceReachedAgain(configuration.endpointID, at: configuration.shownService)
        }
        service.outages?.onKeepAliveEnd = { [weak self] in self?.health?.checkSoon() }
        (service as? NetworkListenerService)?.targets.onReport = { [weak self] in self?.tunnels?.report($0) }
        (service as? NetworkListenerService)?.onError = { [weak self] in self?.tunnels?.report($0) }
        apply(configuration)
        checkHealth(from: .unchecked)
        tunnels?.start()
        // No server can keep the old listener alive by refusing this one.
        replaced?.expire(after: owner.configuration.gracePeriod + .seconds(10))
    }

    /// - Parameter known: what is known of the service so far.
    private func checkHealth(from known: ServiceHealth) {
        health?.stop()
        health = nil
        tunnels?.health = !configuration.enabled ? .disabled : configuration.health.isEmpty ? .healthy : known
        guard configuration.enabled, !isLeaving, let target = configuration.healthTarget else { return }
        let listener = configuration.forHealthChecks
        var requests: HTTPService?
        if target != .tcp, let url = listener.service {
            let tls = owner.tls.service(of: listener)
            requests = HTTPService(
                listener, url: url, tls: tls, sessions: sessions, bandwidth: nil, owner: owner, isForChecks: true)
            if url.hostPort == configuration.service?.hostPort { requests?.outages = service.outages }
        }
        health = HealthCheck(listener, from: known, through: requests, on: owner.loop) { [unowned self] in
            healthDidChange($0)
        }
        health?.publicHosts = publicHosts
    }

    private func healthDidChange(_ health: ServiceHealth) {
        let isUnhealthy = health != .healthy && health != .unchecked
        if isUnhealthy || health == .healthy && tunnels?.health != .unchecked {
            log.write(isUnhealthy ? .warn : .info, isUnhealthy ? "the service is ill" : "the service is well again") {
                $0.add("endpoint_id", configuration.endpointID)
                $0.add("addr", configuration.shownService)
                $0.add("health", configuration.health)
                if isUnhealthy { $0.add("error", health.text) }
            }
        }
        tunnels?.health = health
        if isConnected { replaceOld() }
    }

    /// Applies new limits and timeouts to the service, and new settings such as the token to later dials.
    func configure(_ configuration: ListenerConfiguration, pattern: ListenerConfiguration) {
        configuredID = pattern.endpointID
        isConfiguredOn = pattern.enabled
        expiry = nil
        apply(configuration)
        tunnels?.settings = settings
    }

    /// The listener is being replaced. Until it has ended, it permits no more than its successor.
    func restrict(to successor: ListenerConfiguration) {
        isConfiguredOn = successor.enabled
        apply(configuration.restricted(to: successor))
    }

    func switchDidChange() { apply(configuration) }

    private func apply(_ new: ListenerConfiguration) {
        let (old, oldEnd) = (configuration, windowEnd)
        configuration = new
        configuration.enabled = owner.switches.isEnabled(configuredID, configured: isConfiguredOn)
        windowEnd = owner.switches.supportWindowEnd(of: configuredID)
        let wasOverridden = exchange(&isOverridden, with: configuration.enabled && !isConfiguredOn && windowEnd == nil)
        if isOverridden, !wasOverridden {
            log.warn("the switch file overrides enabled: false") {
                $0.add("endpoint_id", configuration.endpointID)
                $0.add("hint", "run 'piko agent disable \(configuredID)'")
            }
        }
        service.configure(configuration)
        if ownsBandwidth { setBandwidthLimit(configuration.bandwidthLimit) }
        service.outages?.isPaused = !configuration.enabled
        // The nodes get this report before the resets, so their clients get the reason.
        if old != configuration { checkHealth(from: old.enabled ? tunnels?.health ?? .unchecked : .unchecked) }
        guard old.enabled != configuration.enabled || oldEnd != windowEnd else { return }
        let until = windowEnd.map { ISO8601.format($0.rounded(.down)) }
        sessions.logEnabledChange(isEnabled: configuration.enabled, until: until)
        if !configuration.enabled { abortSessions(ProxyError.disabled.text) }
    }

    private func setBandwidthLimit(_ limit: Bandwidth) {
        if let other = limit.otherReading, limit != bandwidth.limit {
            log.warn("the point in bandwidth_limit is read as a decimal point") {
                $0.add("endpoint_id", configuration.endpointID)
                $0.add("limit", limit.description)
                $0.add("hint", "if it separates thousands, write \(other)")
            }
        }
        bandwidth.limit = limit
        throttling = nil
        guard bandwidth.isLimited else { return }
        throttling = ThrottleMonitor(bandwidth, on: owner.loop) { [unowned self] in tunnels?.reportThrottling() }
    }

    private func abortSessions(_ reason: StaticString) {
        sessions.setAbortReason(nil, reason: reason)
        service.abortSessions()
    }

    /// Ends the listener and its sessions after this time at the latest.
    private func expire(after time: Duration) {
        let delay = TimeAmount(time)
        guard owner.loop.now + delay < expiry?.at ?? .distantFuture else { return }
        let timer = Timer(on: owner.loop) { [unowned self] in
            isLeaving = true
            abortSessions("the listener was removed")
            end()
            owner.tunnelsDidChange()
        }
        timer.arm(delay)
        expiry = (timer, owner.loop.now + delay)
    }

    private var settings: UpstreamTunnelSettings {
        let connect = owner.configuration.connect
        let server = ServerDialSettings(connect, tls: owner.tls.server?.source)
        var settings = UpstreamTunnelSettings(endpointID: configuration.endpointID, server)
        settings.tenantID = connect.tenantID
        settings.label = connect.name
        settings.machineID = owner.credential?.machineID ?? ""
        settings.tunnels = connect.tunnels
        settings.lanes = connect.lanes
        settings.listeners = connect.share ? 1 : owner.configuration.listeners.count
        settings.isExclusive = configuration.exclusive
        settings.isStandby = configuration.standby
        settings.allow = configuration.allow
        settings.wantsCallers = true
        settings.isSticky = configuration.sticky
        if configuration.sticky, let url = configuration.service {
            settings.serviceID = MachineIdentity.serviceID(of: url)
        }
        settings.service = configuration.protocol
        if configuration.protocol != .http { settings.proxyProtocol = configuration.proxyProtocol }
        if let timeout = connect.lostTimeout { settings.lostTimeout = TimeAmount(timeout) }
        settings.resumeTimeout = TimeAmount(connect.resume)
        settings.resumeLimit = connect.resumeLimit
        settings.once = connect.once && mayFail
        settings.firstTimeout = TimeAmount(connect.timeout)
        settings.attemptTimeout = min(settings.attemptTimeout, settings.firstTimeout)
        return settings
    }

    /// The number of open streams, as counted by the sessions or by the service, plus the idle tunnels on which a new
    /// stream may still arrive.
    var busyCount: Int { max(tunnels?.busyCount ?? 0, service.count) }

    /// The number of open HTTP streams. TCP streams are counted by the loop.
    var openCount: Int { service.count }

    func openCount(begunBy time: Deadline) -> Int { httpService?.count(begunBy: time) ?? 0 }

    /// Whether requests can reach the service.
    var isConnected: Bool { (tunnels?.servingCount ?? 0) > 0 }

    /// For `piko agent status`.
    var statusLines: [String] {
        let state = isLeaving ? "removed" : isConnected ? "connected" : "not connected"
        let title = "\(configuration.endpointID) (\(configuration.protocol.rawValue)) → \(configuration.shownService)"
        // All UDP clients share one stream.
        let open = configuration.protocol == .udp ? "" : ", \(ProcessStatus.openConnectionsText(busyCount))"
        return ["\(title): \(state)\(switchState)\(trafficState)\(open)"] + failureLines.map { "  \($0)" } + accessLines
    }

    private var failureLines: [String] {
        var lines: [String] = []
        if !isConnected, let lastFailure {
            lines += lastFailure.statusLines(dialling: "the server", hint: hint(lastFailure))
        }
        if let failure = health?.lastFailure ?? service.outages?.lastFailure, let url = configuration.service {
            lines += failure.statusLines(dialling: "the service", hint: failure.serviceHint(owner.names, url: url))
        }
        return lines + service.failureLines
    }

    /// Drains the listener and removes it after its last stream, or after the grace period.
    func leave() {
        isLeaving = true
        expire(after: owner.configuration.gracePeriod)
        drain()
    }

    /// Like `leave`, for a listener without a successor.
    func withdraw() {
        tunnels?.announceWithdrawal()
        leave()
    }

    func announceStop() {
        // Supervisors often kill an agent within the default grace period, and its forwards must not wait for it then.
        let time = TimeAmount(owner.configuration.gracePeriod) - .minutes(1)
        if tunnels?.announceStop(resumingFor: time) == false { drain() }
    }

    func drain() {
        health?.stop()
        health = nil
        tunnels?.goAway()
        service.drain()
    }

    func end() {
        replacement = nil
        expiry = nil
        throttling = nil
        health?.stop()
        service.outages?.stop()
        tunnels?.stop()
        service.end()
        sessions.flushRefusalSummary()
    }

    /// Aborts the tunnels that have not closed yet.
    func cut() { tunnels?.abort() }

    func tunnels(_ tunnels: UpstreamTunnels, didAccept stream: Connection, header: StreamAuditHeader?) {
        owner.recordUse()
        if owner.hasSeveralListeners { stream.bufferOwner = owner.bufferOwner(of: configuration.endpointID) }
        service.serve(stream, header: header)
    }

    func tunnels(_ tunnels: UpstreamTunnels, didReceive request: TargetDialRequest) {
        guard let service = service as? NetworkListenerService else { return request.refuse(.declined) }
        owner.recordUse()
        request.stream.bufferOwner = owner.bufferOwner(of: configuration.endpointID)
        service.serve(request)
    }

    func tunnels(_ tunnels: UpstreamTunnels, didAcceptChannel stream: Connection, from node: TunnelNode) {
        owner.recordUse()
        (service as? UDPService)?.serve(channel: stream, from: node) { [weak tunnels] in
            tunnels?.request(forLaneOf: $0, on: node.id)
        }
    }

    var httpService: HTTPService? { service as? HTTPService }

    /// The other nodes hear of the new tunnel within a second.
    private func replaceOld() {
        guard replaced != nil, replacement == nil, health == nil || tunnels?.health == .healthy else { return }
        replacement = Timer(on: owner.loop) { [unowned self] in
            replaced?.leave()
            (replaced, replacement) = (nil, nil)
        }
        replacement?.arm(.seconds(1))
    }

    func tunnels(_ tunnels: UpstreamTunnels, didConnectTo node: AnsweringNode) {
        lastFailure = nil
        isLoggedAsDisconnected = false
        replaceOld()
        owner.onRefusal(configuration.endpointID, nil)
        owner.onDial(.accepted)
        log.write(.info, .connected) {
            $0.add("endpoint_id", configuration.endpointID)
            $0.add("url", owner.configuration.connect.url.description)
            if let id = node.id { $0.add("node_id", id) }
            $0.add("addr", configuration.shownService)
            $0.add("protocol", configuration.protocol.rawValue)
            if let url = publicURL(at: node) { $0.add("public_url", url) }
            let ports = node.ports.map { port in
                port.host.isEmpty ? HostPort(host: owner.configuration.connect.url.host, port: port.port) : port
            }
            if !ports.isEmpty { $0.add("ports", ports.map(\.description).joined(separator: ", ")) }
            $0.add("tunnels", tunnels.servingCount + 1)
        }
        let url = node.publicURL?[configuration.endpointID]
        if let url { httpService?.learn(url) }
        publicHosts = node.hosts + [url.flatMap { ConfiguredURL($0)?.authority }].compactMap(\.self)
        health?.publicHosts = publicHosts
        if let reason = node.missingCertificate { tellOfCertificate(reason) }
        if let other = node.otherAgent { tellOfSharing(with: other == "?" ? nil : other) }
        if !node.unknownGroups.isEmpty {
            log.warn("nobody gets in as a member of these groups") {
                $0.add("endpoint_id", configuration.endpointID)
                $0.add("groups", node.unknownGroups.joined(separator: ", "))
                $0.add(
                    "hint", "no rule of the server mentions them: correct \(owner.names["allow"]), or ask its operator")
            }
        }
        if configuration.protocol.hasConnections, owner.configuration.connect.resume > .zero,
            !node.supports.contains(.preambles)
        {
            log.reportNoResumption(of: configuration.endpointID, missingHeader: "x-piko-resume")
        }
        if configuration.standby, !node.confirmsStandby {
            log.warn("this node does not support standby, so the listener gets traffic like any other") {
                $0.add("endpoint_id", configuration.endpointID)
                if let id = node.id { $0.add("node_id", id) }
                $0.add("hint", "upgrade the server, and let proxies pass the header x-piko-standby")
            }
        }
        if node.id == nil, configuration.protocol != .http, let version = configuration.proxyProtocol {
            log.warn("this server does not support proxy_protocol, so the service gets no header") {
                $0.add("endpoint_id", configuration.endpointID)
                $0.add("proxy_protocol", version.rawValue)
            }
        }
    }

    func tunnels(_ tunnels: UpstreamTunnels, didReceiveNotice notice: TunnelNotice) {
        switch notice {
        case .shared: tellOfSharing(with: nil)
        case .noCertificate: tellOfCertificate(.refused)
        case .certificateLimit: tellOfCertificate(.limit)
        case .oldKey: owner.onDial(.outdated(endpoint: configuration.endpointID))
        default: break
        }
    }

    /// A service with its own certificate speaks TLS also on a port that does not.
    private func publicURL(at node: AnsweringNode) -> String? {
        guard let url = node.publicURL?[configuration.endpointID] else { return nil }
        if node.missingCertificate != nil, configuration.protocol == .http { return nil }
        return configuration.protocol == .tls && url.hasPrefix("http:") ? "https\(url.dropFirst(4))" : url
    }

    private func tellOfCertificate(_ missing: MissingCertificateReason) {
        guard !hasToldOfCertificate, configuration.protocol == .http else { return }
        hasToldOfCertificate = true
        log.warn("clients cannot use HTTPS for this endpoint") {
            $0.add("endpoint_id", configuration.endpointID)
            switch missing {
            case .randomName:
                $0.add("error", "random names get no certificate")
                $0.add("hint", "choose a name: piko agent http NAME ADDR")
            case .name:
                $0.add("error", "no CA issues a certificate for such a name")
                $0.add("hint", "use only letters, digits and -, as in my-app")
            case .limit:
                $0.add("error", "the server has reached its weekly limit of certificates")
                $0.add("hint", "use a name that has one, or ask the operator to set acme.dns_hook")
            case .refused:
                $0.add("error", "the server has no certificate for this name")
                $0.add("hint", "the server's log has the cause and the time of the next attempt")
            }
        }
    }

    /// - Parameter other: the address of the other agent, if known.
    private func tellOfSharing(with other: String?) {
        guard !hasToldOfSharing else { return }
        hasToldOfSharing = true
        log.write(log.isForPeople ? .info : .debug, .shared) {
            $0.add("endpoint_id", configuration.endpointID)
            if let other { $0.add("with", other) }
        }
    }

    /// Logs each reason once, as a warning only if no other tunnel is serving.
    func tunnels(_ tunnels: UpstreamTunnels, didMeet trouble: UpstreamTrouble) {
        if let failure = trouble.failure {
            lastFailure = failure
            owner.faults.count(failure)
            if let status = failure.status, failure.concernsToken, !failure.isForeign {
                owner.onDial(status == 410 ? .outdated(endpoint: configuration.endpointID) : .refused)
            }
            if !failure.isTransient { owner.onRefusal(configuration.endpointID, failure.description) }
        }
        let level = trouble.serving > 0 ? LogLevel.info : .warn
        let url = owner.configuration.connect.url
        let news = trouble.isNews ? level : .debug
        if news == .warn { isLoggedAsDisconnected = true }
        log.write(news, trouble.serving > 0 ? .tunnelMissing : .notConnected) {
            $0.add("endpoint_id", configuration.endpointID)
            $0.add("url", url.description)
            $0.add("error", trouble.reason)
            if let hint = trouble.failure.flatMap(hint) { $0.add("hint", hint) }
            if let failure = trouble.failure { $0.addFacts(of: failure) }
            $0.add("attempt", trouble.attempt)
            if let wait = trouble.retryIn { $0.add("retry_in_ms", wait.milliseconds) }
            if let end = trouble.givesUpIn { $0.add("gives_up_in_ms", end.milliseconds) }
            $0.add("tunnels", trouble.serving)
        }
    }

    private func hint(_ failure: DialFailure) -> String? {
        if let refusal = failure.refusal, refusal.reason == .foreign(.goNotFound),
            !EndpointName.routePath(of: configuration.endpointID).isEmpty
        {
            return "\(refusal.text); Go Piko does not support path routes"
        }
        let connect = owner.configuration.connect
        return failure.hint(
            connect.url, .upstream, owner.names, endpoint: configuration.endpointID, token: UnverifiedToken(of: connect)
        )
    }

    func tunnelsDidReachResumeLimit(_ tunnels: UpstreamTunnels) {
        guard owner.loop.now >= nextLimitWarning else { return }
        nextLimitWarning = owner.loop.now + .seconds(10)
        log.warn("too many connections wait to resume: resetting further ones") {
            $0.add("endpoint_id", configuration.endpointID)
            $0.add("limit", tunnels.settings.resumeLimit)
            $0.add("hint", "raise connect.resume_limit above the size of the connection pools")
        }
    }

    func tunnels(_ tunnels: UpstreamTunnels, renewalDidFail failure: DialFailure) {
        isRenewalLoggedAsFailed = true
        log.warn("renewed token not accepted") {
            $0.add("endpoint_id", configuration.endpointID)
            $0.add("error", failure.description)
            $0.add("hint", "open streams end with the old token; a new one needs the same subject and tenant")
        }
    }

    func tunnelsDidRenewToken(_ tunnels: UpstreamTunnels) {
        guard exchange(&isRenewalLoggedAsFailed, with: false) else { return }
        log.info("renewed token accepted") { $0.add("endpoint_id", configuration.endpointID) }
    }

    func tunnels(_ tunnels: UpstreamTunnels, laneDidFail reason: String) {
        guard owner.loop.now >= nextLaneReport else { return }
        nextLaneReport = owner.loop.now + .seconds(10)
        log.write(.info, "lane failed") {
            $0.add("endpoint_id", configuration.endpointID)
            $0.add("error", reason)
        }
    }

    func tunnels(_ tunnels: UpstreamTunnels, didDecide decision: TunnelDecision) {
        log.debug(decision, endpoint: configuration.endpointID)
        guard case .losesPackets(let times) = decision else { return }
        log.reportLoss(times: times, congestionControl: owner.configuration.connect.congestionControl)
    }

    func tunnelsDidClampSegments(_ tunnels: UpstreamTunnels) {
        log.warnOfMSSClamp(to: owner.configuration.connect.url)
    }

    func tunnelsDidMeetFault(_ tunnels: UpstreamTunnels) { owner.faults.count(SessionFault.frame) }

    func tunnels(_ tunnels: UpstreamTunnels, didClose error: EngineError?) {
        if let fault = SessionFault(endedBy: error) { owner.faults.count(fault) }
    }

    func tunnels(_ tunnels: UpstreamTunnels, didFail failure: DialFailure) {
        owner.faults.count(failure)
        let url = owner.configuration.connect.url
        log.write(.error, .serverNotReached) {
            $0.add("endpoint_id", configuration.endpointID)
            $0.add("url", url.description)
            $0.add("error", failure.description)
            if let hint = hint(failure) { $0.add("hint", hint) }
            $0.addFacts(of: failure)
        }
        owner.fail()
    }

    func tunnels(_ tunnels: UpstreamTunnels, pathDidFail failure: PathCheckSchedule.Failure) {
        owner.pathDidFail(failure)
    }

    func tunnelsDidServe(_ tunnels: UpstreamTunnels) { owner.streamDidEnd() }

    func tunnelsDidChange(_ tunnels: UpstreamTunnels) {
        owner.tunnelsDidChange()
        guard tunnels.servingCount > 0, exchange(&isLoggedAsDisconnected, with: false) else { return }
        log.write(.info, .connectedAgain) { $0.add("endpoint_id", configuration.endpointID) }
    }

    func tunnelsDidEnd(_ tunnels: UpstreamTunnels) {
        self.tunnels = nil
        throttling = nil
        health?.stop()
        service.outages?.stop()
        owner.listenerDidEnd(self)
    }
}
