// SPDX-License-Identifier: MIT
// Holds a request's upstream that has stopped responding. HTTPExchange decides when. A value without I/O.

import PikoCore

/// The upstream that fell silent while a request waited for its response.
///
/// Its tunnel may be dead or only slow. So it stays open while the request is also sent through another upstream, and
/// the first response wins.
struct Hedge {
    /// Indirect, so that the many requests without a hedge pay only for a reference.
    private indirect enum State {
        case unused
        case parked(UpstreamLeg)
    }

    private var state: State = .unused

    var isActive: Bool { if case .parked = state { true } else { false } }
    var silent: UpstreamLeg? { if case .parked(let leg) = state { leg } else { nil } }

    /// Sets the upstream aside, and leaves an empty one for the next attempt.
    mutating func park(_ upstream: inout UpstreamLeg) {
        state = .parked(upstream)
        upstream = UpstreamLeg()
    }

    mutating func take() -> UpstreamLeg? {
        defer { state = .unused }
        return silent
    }

    /// Whether these first bytes of the silent upstream win against the other attempt. Agents and peers report refusals
    /// and lost tunnels as 502 to 504. The other attempt may succeed, and only its end tells its deliveries.
    static func wins(with bytes: UnsafeRawBufferPointer, whileOtherIs phase: HTTPExchange.Phase) -> Bool {
        phase != .waiting || !(502...504).contains { bytes.starts(with: "HTTP/1.1 \($0)".utf8) }
    }

    /// Returns the interim head that lets the previous node hedge instead; nil if it would not understand it.
    static func makeReport(for request: inout ProxyRequest) -> EscapedHeadText? {
        guard request.isForwarded, request.traits.hearsSilence else { return nil }
        request.search.didReportSilence()
        let progress: String = request.search.progress.fieldValue ?? ""
        return "HTTP/1.1 102 Processing\r\nx-piko-silence: 1\r\nx-piko-search: \(progress)\r\n\r\n"
    }

    /// The length of the head from `makeReport` that these bytes begin with; nil if it is absent or incomplete.
    static func lengthOfReport(in bytes: UnsafeRawBufferPointer) -> Int? {
        guard bytes.starts(with: "HTTP/1.1 102 Processing\r\nx-piko-silence: 1\r\n".utf8) else { return nil }
        return bytes.indices.first { bytes[$0...].starts(with: "\r\n\r\n".utf8) }.map { $0 + 4 }
    }
}
