// SPDX-License-Identifier: MIT
// Whether a service can answer: what its agent finds out and tells the nodes, and what a node sees of its requests.
// Plain values without clock or sockets.

/// The health of a service. It travels as the code of a go away frame that is only a note.
public enum ServiceHealth: Equatable, Sendable {
    case well
    /// It accepts no connections.
    case refuses
    /// It does not answer in time.
    case isSilent
    /// It ends connections without a response.
    case breaksOff
    /// It answers with an error.
    case fails(UInt16)
    /// Its agent waits to stop, and serves only while there is no replacement.
    case stopping
    /// Its owner has disabled the listener. That is no fault.
    case disabled

    private static let firstStatus: UInt32 = 1000

    /// nil if the code says something else.
    public init?(code: UInt32) {
        switch code {
        case 32: self = .well
        case 33: self = .refuses
        case 34: self = .isSilent
        case 35: self = .breaksOff
        case 36: self = .stopping
        case 37: self = .disabled
        case Self.firstStatus + 100...Self.firstStatus + 999: self = .fails(UInt16(code - Self.firstStatus))
        default: return nil
        }
    }

    public var code: UInt32 {
        switch self {
        case .well: 32
        case .refuses: 33
        case .isSilent: 34
        case .breaksOff: 35
        case .stopping: 36
        case .disabled: 37
        case .fails(let status): Self.firstStatus + UInt32(status)
        }
    }

    /// - Parameters:
    ///   - status: of the answer to a health check.
    ///   - cause: why the agent answered itself.
    public init(status: UInt16, cause: ProxyError.Cause?) {
        switch (status, cause) {
        case (200..<400, _): self = .well
        case (504, .some), (_, .dialTimeout): self = .isSilent
        case (_, .closed), (_, .notHTTP): self = .breaksOff
        case (_, .some): self = .refuses
        default: self = .fails(status)
        }
    }

    /// What the service does, for a log line and the list of what is wrong.
    public var text: String {
        switch self {
        case .well: "it answers"
        case .refuses: "it accepts no connections"
        case .isSilent: "it does not answer"
        case .breaksOff: "it ends connections without a response"
        case .stopping: "its agent stops"
        case .disabled: "it is disabled by its owner"
        case .fails(let status): "it answers with status \(status)"
        }
    }
}

/// Decides when an agent asks its service next, and from when on it counts as ill.
public struct HealthPlan: Sendable {
    /// Milliseconds between two probes, and after a failure.
    private static let interval: UInt64 = 10_000
    private static let intervalOfIll: UInt64 = 1_000
    private static let mostFailures = 3

    public private(set) var health = ServiceHealth.well
    private var failures = 0

    public init() {}

    /// Takes an answer. Returns the milliseconds until the next probe.
    public mutating func take(_ answer: ServiceHealth) -> UInt64 {
        failures = answer == .well ? 0 : failures + 1
        if failures == 0 || failures >= Self.mostFailures { health = answer }
        // A service that hangs has taken its time already.
        return answer == .well ? Self.interval : answer == .isSilent ? 1 : Self.intervalOfIll
    }
}

/// The clients whose connections a service has refused or broken off. If there are several, it comes last for a while:
/// one alone may have sent something that no service takes.
public struct FailedClients: Sendable {
    /// Milliseconds for which a failure counts, and for which the service comes last.
    public static let memory: UInt64 = 10_000

    private var last: (client: NumericAddress?, time: UInt64)?

    public init() {}

    /// Returns whether several clients have failed within a short time.
    public mutating func add(_ client: NumericAddress?, now: UInt64) -> Bool {
        guard let client else { return false }
        defer { last = (client, now) }
        guard let last else { return false }
        return now &- last.time < Self.memory && last.client != client
    }
}
