// SPDX-License-Identifier: MIT
// The certificate files of the options. They are read again every minute, so that renewed certificates are used without
// a restart. Any thread.

import PikoCore
import PikoEngine
import Synchronization

/// The TLS context that was last read from the files.
final class Certificates: Sendable {
    private struct Reading {
        var context: TLSContext
        var at: Deadline
    }

    private static let maxAge: TimeAmount = .minutes(1)

    private let options: PikoOptions
    private let pins: KeyPins?
    private let reading = Mutex<Reading?>(nil)

    init(_ options: PikoOptions, pins: KeyPins?) {
        self.options = options
        self.pins = pins
    }

    /// Whether the system's root certificates suffice.
    var isEmpty: Bool { !hasFiles && pins == nil }

    private var hasFiles: Bool { (options.rootCertificates ?? options.certificate ?? options.key) != nil }

    /// Reads the files unless that happened within the last minute.
    func read() throws(PikoError) -> TLSContext {
        let now = Deadline.now
        if let last = reading.withLock({ $0 }), !hasFiles || now - last.at < Self.maxAge { return last.context }
        do throws(TLSFault) {
            let context = try TLSContext.client(
                certificate: options.certificate, key: options.key, roots: options.rootCertificates, pins: pins)
            reading.withLock { $0 = Reading(context: context, at: now) }
            return context
        } catch {
            throw PikoError(.configuration, message(error))
        }
    }

    /// The context for a new connection. The last one stays in use while the files cannot be read.
    var current: @Sendable () -> TLSContext {
        { [self] in (try? read()) ?? reading.withLock { $0?.context } ?? .systemRoots }
    }

    private func message(_ fault: TLSFault) -> String {
        switch fault.part {
        case .certificate: "certificate: \(options.certificate ?? ""): \(fault)"
        case .key: "key: \(options.key ?? ""): \(fault)"
        case .authorities: "rootCertificates: \(options.rootCertificates ?? ""): \(fault)"
        case .library: "TLS: \(fault)"
        }
    }
}
