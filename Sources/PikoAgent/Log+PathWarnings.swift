// SPDX-License-Identifier: MIT
// The warnings that agents and forwards share about their path to the server.

import PikoClient
import PikoCore
import PikoEngine
import PikoRuntime
import Synchronization

extension Log {
    private static let hasReportedNoResumption: Atomic<Bool> = Atomic(false)
    private static let hasReportedLoss: Atomic<Bool> = Atomic(false)

    /// Once for the process. A CDN that removes headers looks the same as Piko 0.9, so there is no advice.
    func reportNoResumption(of endpoint: String, missingHeader: String, level: LogLevel = .warn) {
        guard !Self.hasReportedNoResumption.exchange(true, ordering: .relaxed) else { return }
        write(level, "sessions cannot resume") {
            $0.add("endpoint_id", endpoint)
            $0.add("hint", "the server's response has no \(missingHeader) header")
        }
    }

    /// Call it once, at the start. Each connection asks the kernel again, so loading the module needs no restart.
    func warnIfRefused(congestionControl name: String) {
        guard !name.isEmpty, let error = Connection.refusal(ofCongestionControl: name) else { return }
        var hint: String = "run 'modprobe tcp_\(name)' on the host"
        if error == .notPermitted { hint = "add \(name) to the host's net.ipv4.tcp_allowed_congestion_control" }
        // The key reads like a switch. Such a value has only ever been a warning, so it stays one.
        let switches: [Substring] = "true false yes no on off enabled disabled none auto default".split(separator: " ")
        if name.count == 1 || switches.contains(name[...]) {
            hint = "set the name of an algorithm, such as bbr, or remove the key"
        }
        write(.warn, "congestion control not available") {
            $0.add("error", "connect.congestion_control: the kernel refuses \(name): \(error)")
            $0.add("hint", hint)
        }
    }

    /// Once for the process. A short queue that overflows looks like loss too, but only now and then.
    func reportLoss(times: UInt64, congestionControl: String) {
        guard times >= 10, congestionControl.isEmpty else { return }
        guard !Self.hasReportedLoss.exchange(true, ordering: .relaxed) else { return }
        guard ThisMachine.congestionControl?.hasPrefix("bbr") == false else { return }
        write(.warn, "packet loss slows down transfers") { $0.add("hint", "set connect.congestion_control: bbr") }
    }

    func warnOfMSSClamp(to server: ConfiguredURL) {
        write(.warn, "using smaller TCP segments") {
            $0.add("url", server.description)
            $0.add("segment_size", MSSClamp.size)
            $0.add("hint", "the path to the server may drop large packets: check the MTU of VPNs and routers")
        }
    }
}
