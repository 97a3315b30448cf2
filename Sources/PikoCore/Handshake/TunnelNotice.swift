// SPDX-License-Identifier: MIT
// What the ends of a tunnel send each other as the code of a yamux go away frame. A plain value.

public enum TunnelNotice: Equatable, Sendable {
    /// Open no new streams. From a node: it is shutting down, so move the tunnel.
    case goingAway
    /// Makes an agent of Piko 0.9 reconnect. It would exit after a graceful close.
    case internalError
    /// The node has more than its share of tunnels. The agent may keep the tunnel if there is no other node.
    case tooManyHere
    /// Another agent serves the endpoint, too.
    case shared
    /// Clients cannot use HTTPS: the node gets no certificate, or has reached the weekly limit.
    case noCertificate, certificateLimit
    /// The tunnel's token is signed with a key that is being rotated out.
    case oldKey
    case tokenExpires
    /// The listener wants tunnels to several nodes, but its dials keep reaching the same one. Or that has ended.
    case oneNodeOnly, enoughNodes
    /// The listener has been waiting for its bandwidth limit. It repeats this while that lasts.
    case throttled
    case health(ServiceHealth)
    case outage(ServiceOutageReport)
    case error(AgentError)
    case target(TargetHealth)
    /// A node asks whether the `AgentLivenessLock` with this number is free. If so, the agent sends the same back.
    case lock(UInt32)
    case unknown(UInt32)

    /// A range of codes, and what their receiver must support. The closure gets the offset in the range.
    private typealias Row = (codes: ClosedRange<UInt32>, needs: PeerSupport, notice: @Sendable (UInt32) -> Self?)

    /// All codes. Those up to 16 end the tunnel, and yamux defines 0 to 2. Up to 31, nodes send them, and from 32 on,
    /// agents. An agent takes an unknown code for `goingAway`, so a new one for agents needs a new `PeerSupport`.
    private static let table: [Row] = [
        row(0, .goingAway, needs: []),
        row(2, .internalError, needs: []),
        row(16, .tooManyHere, needs: .handover),
        row(17, .shared, needs: .sharingNotices),
        row(18, .noCertificate, needs: .certificateNotices),
        row(19, .certificateLimit, needs: .certificateNotices),
        row(20, .oldKey, needs: .keyNotices),
        row(21, .tokenExpires, needs: .renewal),
        row(32, .health(.healthy), needs: .reports),
        row(33, .health(.refuses), needs: .reports),
        row(34, .health(.isSilent), needs: .reports),
        row(35, .health(.breaksOff), needs: .reports),
        row(36, .health(.stopping), needs: .reports),
        row(37, .health(.disabled), needs: .reports),
        row(38, .health(.withdrawn), needs: .reports),
        row(39, .oneNodeOnly, needs: .reports),
        row(40, .enoughNodes, needs: .reports),
        row(41, .throttled, needs: .reports),
        row(64, .health(.unchecked), needs: .reports),
        row(65, .health(.unresolved), needs: .reports),
        row(66, .health(.noRoute), needs: .reports),
        row(67, .health(.untrusted), needs: .reports),
        row(68, .health(.failsTLS), needs: .reports),
        row(69, .health(.speaksTLS), needs: .reports),
        row(70, .health(.notHTTP), needs: .reports),
        row(71, .health(.notServing), needs: .reports),
        (256...511, .reports, { .health(.failsGRPC(UInt8($0))) }),
        (1100...1999, .reports, { .health(.fails(100 + UInt16($0))) }),
        row(2000, .outage(.ended), needs: .reports),
        row(2001, .outage(.began(secondsAgo: nil)), needs: .reports),
        (2002...2257, .reports, { .outage(.began(secondsAgo: UInt8($0))) }),
        (0x100_0000...0x1FF_FFFF, .reports, error(at:)),
        (0x200_0000...0x2FF_FFFF, [], { .lock($0) }),
        (0x300_0000...0x3FF_FFFF, .reports, { target(at: $0, state: .responds) }),
        (0x400_0000...0x4FF_FFFF, .reports, { target(at: $0, state: .unknown) }),
        (0x500_0000...0x5FF_FFFF, .reports, { target(at: $0, state: .unresponsive) }),
    ]

    private static func row(_ code: UInt32, _ notice: Self, needs: PeerSupport) -> Row {
        (code...code, needs, { _ in notice })
    }

    private static func error(at offset: UInt32) -> Self? {
        AgentError.Kind(rawValue: UInt8(offset >> 16)).map { .error(AgentError($0, number: UInt16(offset & 0xFFFF))) }
    }

    private static func target(at offset: UInt32, state: TargetHealth.State) -> Self {
        .target(TargetHealth(target: TargetDigest(value: offset), state: state))
    }

    /// In the range of its row.
    private var offset: UInt32 {
        switch self {
        case .health(.failsGRPC(let number)), .outage(.began(secondsAgo: let number?)): UInt32(number)
        case .health(.fails(let status)): UInt32(status) &- 100
        case .error(let error): UInt32(error.kind.rawValue) << 16 | UInt32(error.number)
        case .target(let report): report.target.value
        case .lock(let number), .unknown(let number): number
        default: 0
        }
    }

    private var row: Row? { Self.table.first { [offset] in offset < $0.codes.count && $0.notice(offset) == self } }

    public init(code: UInt32) {
        self = Self.table.first { $0.codes ~= code }.flatMap { $0.notice(code - $0.codes.lowerBound) } ?? .unknown(code)
    }

    public var code: UInt32 { (row?.codes.lowerBound ?? 0) + offset }

    /// From an agent, anything else ends the tunnel. A newer agent may send unknown reports.
    public var isReport: Bool { code >= 32 }

    public func isSupported(by peer: PeerSupport) -> Bool { row.map { peer.contains($0.needs) } ?? false }
}
