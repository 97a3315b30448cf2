// SPDX-License-Identifier: MIT
// The part of an agent that lives on one worker loop: its listeners and their tunnels. Loop-confined. The listeners
// handle the streams.

import PikoClient
import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime

/// The agent's state on one worker loop.
final class AgentLoop: EndingLoop {
    let loop: EventLoop
    /// The index of the loop within the process.
    let index: Int
    private(set) var configuration: AgentConfiguration
    /// What the user has configured, with `*` for the name of the device.
    private var patterns: (configuration: AgentConfiguration, listeners: [ListenerConfiguration])
    /// nil if the agent uses the configured token.
    private(set) var credential: (any AgentCredential)?
    /// A node has accepted or refused the credential.
    var onDial: (DialOutcome) -> Void = { _ in }
    /// The server does not let the agent serve this endpoint, and why; nil: it does now.
    var onRefusal: (_ endpoint: String, _ reason: String?) -> Void = { _, _ in }
    /// The memory limit for long HTTP heads, shared by the whole process.
    let heads: ByteBudget
    private(set) var tls: AgentTLS
    let log: Log
    let observer: (any StreamObserver)?
    /// How the user names the settings.
    let names: SettingNameFormatter
    /// The open TCP streams.
    let openConnections = OpenConnections()
    private let mainThread: MainThread
    /// Carries the tunnels of all listeners; nil if each has its own connections.
    let sharedConnections: SharedConnections?
    /// Says when each listener dials.
    let dials: DialQueue
    private var listeners: [AgentListener] = []
    private var openListeners = 0
    var control: LoopBound<AgentControl>?
    /// See `PathCheckSchedule`. It is the same on all loops.
    var isInUse: Bool = false {
        didSet { for listener in listeners { listener.tunnels?.isInUse = isInUse } }
    }
    private var wasUsed: Bool = false
    private var isStopping = false
    private var isDraining = false
    /// The first listeners were started. Only they can end the process (`connect.once`).
    private(set) var isConfigured = false
    /// The counters of each endpoint.
    private(set) var metrics: [String: ProxyMetrics] = [:]
    let faults: AgentFaults
    private(set) var switches = EffectiveListenerOverrides.unset
    private let status: ProcessStatus
    private lazy var statusUpdate = Timer(on: loop) { [unowned self] in
        status.recordDisconnected(missingEndpoints, onLoop: index)
    }

    init(
        loop: EventLoop, index: Int, configuration: AgentConfiguration, heads: ByteBudget, tls: AgentTLS, log: Log,
        names: SettingNameFormatter, faults: AgentFaults, observer: (any StreamObserver)?, status: ProcessStatus,
        mainThread: MainThread
    ) {
        self.status = status
        self.faults = faults
        self.observer = observer
        self.names = names
        self.heads = heads
        self.tls = tls
        self.loop = loop
        self.index = index
        self.configuration = configuration
        patterns = (configuration, [])
        self.log = log
        self.mainThread = mainThread
        sharedConnections = configuration.connect.share ? SharedConnections(on: loop) { mainThread.wake() } : nil
        dials = DialQueue(on: loop, isShared: configuration.connect.share)
        openConnections.onEmpty = { mainThread.wake() }
    }

    /// Applies the configuration: starts new listeners, drains removed ones, and reconfigures the others, which keep
    /// their tunnels. `wanted`: the listeners of this loop.
    func configure(_ configuration: AgentConfiguration, _ wanted: [ListenerConfiguration], tls: AgentTLS) {
        patterns = (configuration, wanted)
        self.tls = tls
        apply()
        isConfigured = true
    }

    /// The agent has another token, and perhaps another name.
    func use(_ credential: any AgentCredential) {
        self.credential = credential
        if isConfigured { apply() }
    }

    /// Also applies to listeners that are leaving, and while the process stops.
    func use(_ switches: EffectiveListenerOverrides) {
        self.switches = switches
        for listener in listeners { listener.switchDidChange() }
        tunnelsDidChange()
    }

    /// The positions that the listeners have applied.
    var switchListeners: [ListenerSwitchReport.Listener] {
        listeners.map {
            ListenerSwitchReport.Listener(
                configured: $0.configuredID, endpoint: $0.configuration.endpointID,
                isEnabled: $0.configuration.enabled)
        }
    }

    private func apply() {
        guard !isDraining else { return }
        guard !isStopping else { return applyRestrictions() }
        configuration = credential?.applied(to: patterns.configuration) ?? patterns.configuration
        var others = listeners.filter { !$0.isLeaving }
        var former = listeners.filter(\.isLeaving)
        for pattern in patterns.listeners {
            let wanted = credential?.applied(to: pattern) ?? pattern
            if let index = others.firstIndex(where: { $0.configuration.isSame(as: wanted) }) {
                others.remove(at: index).configure(wanted, pattern: pattern)
            } else {
                // The old listener serves the endpoint until the new one has a tunnel.
                let replaced = others.firstIndex { $0.configuration.endpointID == wanted.endpointID }
                let old = replaced.map { others.remove(at: $0) }
                if let old { former.append(old) }
                start(wanted, pattern: pattern, replacing: old)
            }
        }
        for listener in former + others {
            let successors = patterns.listeners.filter { $0.endpointID == listener.configuredID }
            let successor = successors.first { $0.protocol == listener.configuration.protocol } ?? successors.first
            if let successor { listener.restrict(to: successor) }
        }
        for listener in others { listener.withdraw() }
        tunnelsDidChange()
    }

    /// A stopping agent starts no listener, but must not accept clients that its successor would deny.
    private func applyRestrictions() {
        let wanted = Dictionary(grouping: patterns.configuration.listeners, by: \.endpointID)
        for listener in listeners {
            var old = listener.configuration
            old.endpointID = listener.configuredID
            let all = wanted[old.endpointID] ?? []
            let new = all.first(where: old.isSame) ?? all.first { $0.protocol == old.protocol } ?? all.first
            if let new { listener.restrict(to: new) }
            if new?.permitsAllClients(of: old) != true { listener.drain() }
        }
    }

    /// A listener has another number of tunnels. Thousands can change at once, and an update visits all of them.
    func tunnelsDidChange() {
        if !statusUpdate.isArmed { statusUpdate.arm(.milliseconds(UInt64(listeners.count / 10))) }
    }

    /// Opens a listener's tunnels and keeps them open.
    private func start(
        _ configuration: ListenerConfiguration, pattern: ListenerConfiguration, replacing old: AgentListener?
    ) {
        let listener = AgentListener(configuration, pattern: pattern, owner: self, replacing: old)
        listeners.append(listener)
        openListeners += 1
        listener.start()
    }

    /// Whether a listener must leave descriptors and memory to others. Its service may hang, and its clients retry.
    var hasSeveralListeners: Bool { configuration.listeners.count > 1 }

    /// The share of the buffer budget that the connections of an endpoint's listener use.
    func bufferOwner(of endpoint: String) -> FairShareOwner {
        hasSeveralListeners ? FairShareOwner(name: endpoint) : .unknown
    }

    /// The counters of an endpoint's listeners on this loop.
    func metrics(for endpoint: String) -> ProxyMetrics {
        let counters = metrics[endpoint] ?? ProxyMetrics()
        metrics[endpoint] = counters
        return counters
    }

    /// For how long the endpoints that have or had a bandwidth limit have waited for it.
    var bandwidthWaits: [(endpoint: String, time: TimeAmount)] {
        listeners.filter { $0.bandwidth.isLimited || $0.bandwidth.waitTime > .zero }
            .map { ($0.configuration.endpointID, $0.bandwidth.waitTime) }
    }

    /// Passes a stream to the listener with this tap label. Returns the id of its record; nil if this loop has no such
    /// listener.
    func inject(into tap: UInt32, as label: UInt32, open: (EventLoop) -> Connection?) -> UInt64? {
        for listener in listeners where !listener.isLeaving {
            if let id = listener.httpService?.inject(into: tap, as: label, open: open) { return id }
        }
        return nil
    }

    /// The endpoints without a tunnel.
    var missingEndpoints: [String] {
        listeners.filter { !$0.isConnected && !$0.isLeaving }.map(\.configuration.endpointID)
    }

    /// The lines of each listener in `piko agent status`.
    var statusLines: [[String]] { listeners.map(\.statusLines) }

    /// Whether an endpoint has a tunnel.
    var isConnected: Bool { listeners.contains { $0.isConnected && !$0.isLeaving } }

    /// Whether the agent may be on a metered link, where it sends no further pings.
    private var savesData: Bool {
        credential != nil || configuration.connect.share || configuration.connect.lostTimeout != nil
    }

    /// A request or a session has arrived.
    func recordUse() {
        guard !wasUsed, !savesData else { return }
        wasUsed = true
        control?.post { $0.paths.recordUse() }
    }

    private var servingTunnels: [TunnelSession] { listeners.flatMap { $0.tunnels?.servingSessions ?? [] } }

    func takeActivity() -> PathCheckSchedule.LoopActivity {
        let isUsed: Bool = exchange(&wasUsed, with: false) || busyCount > 0
        guard !savesData else { return PathCheckSchedule.LoopActivity(tunnels: 0, wasUsed: false) }
        return PathCheckSchedule.LoopActivity(tunnels: servingTunnels.count, wasUsed: isUsed)
    }

    func ping(tunnel index: Int) { servingTunnels.dropFirst(index).first?.checkPeer() }

    func pingAllTunnels() { for session in servingTunnels { session.checkPeer() } }

    func pathDidFail(_ failure: PathCheckSchedule.Failure) {
        // Tunnels in one connection fail together.
        guard sharedConnections == nil else { return }
        control?.post { [count = listeners.count] in $0.paths.pathDidFail(failure, listeners: count) }
    }

    /// Asks the nodes to prefer other agents.
    func announceStop() {
        isStopping = true
        for listener in listeners { listener.announceStop() }
    }

    /// Stops accepting new streams; open streams continue.
    func drain() {
        isDraining = true
        for listener in listeners {
            listener.tunnels?.keepsDrainedTunnels = true
            listener.drain()
        }
    }

    /// The number of open streams, plus the idle tunnels on which a new stream may still arrive.
    var busyCount: Int { listeners.reduce(openConnections.count) { $0 + $1.busyCount } }

    var openCount: Int { listeners.reduce(openConnections.count) { $0 + $1.openCount } }

    func openCount(begunBy time: Deadline) -> Int {
        listeners.reduce(openConnections.count(begunBy: time)) { $0 + $1.openCount(begunBy: time) }
    }

    /// Aborts the open streams and closes the tunnels.
    func end() {
        openConnections.abortAll()
        for listener in listeners { listener.end() }
    }

    /// Aborts the streams and tunnels that have not closed yet.
    func cut() {
        openConnections.abortAll()
        for listener in listeners { listener.cut() }
        sharedConnections?.abort()
    }

    /// Whether all tunnels and streams on this loop have closed.
    var isEnded: Bool { openListeners == 0 && busyCount == 0 && sharedConnections?.isEmpty != false }

    func listenerDidEnd(_ listener: AgentListener) {
        openListeners -= 1
        if listener.isLeaving, !isDraining {
            listener.end()
            listeners.removeAll { $0 === listener }
            let endpoint = listener.configuration.endpointID
            if !listeners.contains(where: { $0.configuration.endpointID == endpoint }) { metrics[endpoint] = nil }
        }
        mainThread.wake()
    }

    /// Wakes the main thread while the agent is draining. Skipped otherwise, because it costs a system call. The stream
    /// that ends is still included in `busyCount`.
    func streamDidEnd() {
        if isDraining { mainThread.wake() }
    }

    /// The first dial of a listener failed permanently: ends the process.
    func fail() { mainThread.fail() }
}

extension ListenerConfiguration {
    fileprivate func permitsAllClients(of old: Self) -> Bool {
        // An empty list permits everything.
        func covers(_ new: [String], _ old: [String]) -> Bool {
            new.isEmpty || !old.isEmpty && Set(new).isSuperset(of: old)
        }
        return self.protocol == old.protocol && covers(allow, old.allow) && covers(allowRequests, old.allowRequests)
    }
}
