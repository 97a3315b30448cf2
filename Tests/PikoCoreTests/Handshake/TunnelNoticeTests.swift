// SPDX-License-Identifier: MIT
// The table of notices, against the released codes and against the manual.

import Foundation
import Testing

@testable import PikoCore

@Suite(.blocking) struct TunnelNoticeTests {
    /// All small codes, and those of each prefix with some payloads.
    private var codes: [UInt32] {
        let payloads: [UInt32] = [0x1_0000, 0x1_006F, 0x15_FFFF]
        return Array(0..<3000) + (UInt32(1)...7).flatMap { prefix in payloads.map { prefix << 24 | $0 } }
    }

    @Test func releasedCodesKeepTheirMeaning() {
        let released: [UInt32: TunnelNotice] = [
            0: .goingAway, 2: .internalError, 16: .tooManyHere, 17: .shared, 18: .noCertificate, 19: .certificateLimit,
            20: .oldKey, 21: .tokenExpires, 32: .health(.healthy), 33: .health(.refuses), 34: .health(.isSilent),
            35: .health(.breaksOff), 36: .health(.stopping), 37: .health(.disabled), 38: .health(.withdrawn),
            39: .oneNodeOnly, 40: .enoughNodes, 64: .health(.unchecked), 65: .health(.unresolved),
            66: .health(.noRoute), 67: .health(.untrusted), 68: .health(.failsTLS), 69: .health(.speaksTLS),
            70: .health(.notHTTP), 71: .health(.notServing), 256: .health(.failsGRPC(0)), 511: .health(.failsGRPC(255)),
            1100: .health(.fails(100)), 1503: .health(.fails(503)), 1999: .health(.fails(999)), 2000: .outage(.ended),
            2001: .outage(.began(secondsAgo: nil)), 2002: .outage(.began(secondsAgo: 0)),
            2257: .outage(.began(secondsAgo: 255)), 0x101_006F: .error(AgentError(.serviceDial, number: 111)),
            0x10C_0000: .error(AgentError(.responseStalls)), 0x111_01F7: .error(AgentError(.serverStatus, number: 503)),
            0x115_0000: .error(AgentError(.tokenFile)), 0x200_0000: .lock(0), 0x2FF_FFFF: .lock(0xFF_FFFF),
        ]
        for (code, notice) in released { #expect(notice.code == code && TunnelNotice(code: code) == notice, "\(code)") }
    }

    @Test func aTargetHasItsStateInTheFirstByte() {
        let states: [TargetHealth.State] = [.responds, .unknown, .unresponsive]
        let notices = states.map { TunnelNotice.target(TargetHealth(target: TargetDigest(value: 0xABC), state: $0)) }
        #expect(notices.map(\.code) == [0x300_0ABC, 0x400_0ABC, 0x500_0ABC])
    }

    @Test func noTwoCodesMeanTheSame() {
        for code in codes + [0x10D_0000, .max] { #expect(TunnelNotice(code: code).code == code) }
        #expect(TunnelNotice(code: 0x10D_0000) == .unknown(0x10D_0000))
        #expect(!TunnelNotice(code: 31).isReport && TunnelNotice(code: 32).isReport && TunnelNotice(code: 41).isReport)
    }

    @Test func theManualHasEachCodeWithItsCondition() throws {
        let rows = try manualRows()
        for code in codes where code != 1 {
            let notice = TunnelNotice(code: code)
            let matches = rows.filter { $0.codes.contains { $0 ~= code } }
            #expect(matches.isEmpty == (notice == .unknown(code)), "\(code)")

            for row in matches {
                if notice.isReport {
                    // An agent sends a lock only as a reply.
                    #expect(notice.isSupported(by: .reports), "\(code)")
                    #expect(notice.isSupported(by: []) == (code >> 24 == 2), "\(code)")
                } else if let field = row.cells[1].firstMatch(of: /x-piko-[a-z-]+/) {
                    let supports = [PeerSupport.sharingNotices, .certificateNotices, .keyNotices, .renewal].filter {
                        notice.isSupported(by: $0)
                    }
                    var request = HandshakeRequest()
                    request.supports = PeerSupport(supports)
                    #expect(request.fields.map(\.name) == [String(field.output)], "\(code)")
                }
            }
        }
    }

    /// The rows of the tables whose first column is `reason`.
    private func manualRows() throws -> [(codes: [ClosedRange<UInt32>], cells: [String])] {
        let file = URL(filePath: #filePath).deletingLastPathComponent().appending(
            path: "../../../docs/development/protocol.md")
        let tables = try String(contentsOf: file, encoding: .utf8).components(separatedBy: "\n\n")
        let lines = tables.filter { $0.hasPrefix("| reason |") }.flatMap { $0.split(separator: "\n").dropFirst(2) }

        return try lines.map { line in
            let cells = line.split(separator: "|").map { $0.trimmingCharacters(in: .whitespaces) }
            let ranges = try cells[0].replacing(" **+**", with: "").components(separatedBy: ", ").map { text in
                let ends = text.components(separatedBy: " to ")
                return try number(ends[0], filledWith: "0")...number(ends[ends.count - 1], filledWith: "F")
            }
            return (ranges, cells)
        }
    }

    private func number(_ text: String, filledWith digit: String) throws -> UInt32 {
        let hex = text.dropFirst(2).replacing(/[KNT]/, with: digit)
        return try #require(text.hasPrefix("0x") ? UInt32(hex, radix: 16) : UInt32(text))
    }
}
