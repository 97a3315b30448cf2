// SPDX-License-Identifier: MIT
// One TLS configuration: the names of its files and the context that was last read from them. Any thread may use the
// context; the main thread reads the files, which may block. New files apply to new connections only.

import PikoCore
import PikoEngine
import Synchronization

/// The certificate, key and certificate authorities of a port or of a client.
public final class TLSIdentity: Sendable {
    /// Paths; nil if not configured.
    struct Files: Equatable, Sendable {
        var isServer: Bool
        var certificate: String?
        var key: String?
        var authorities: String?
        /// Whether a client accepts any certificate.
        var isUnchecked = false
        /// The keys that a client accepts.
        var pins: KeyPins?
        /// What a server sends to peers that do not speak TLS.
        var plainAnswer: String?
        /// Whether the server's session tickets are valid for the other nodes of the cluster.
        var sharesTickets = false
        /// Whether the certificate is only lent to connections that ask for it.
        var isLent = false
    }

    private struct Reading {
        var context: TLSContext
        /// The stamps of the files when they were last read or rejected (`stamps`), and when they were last checked
        /// (`seen`).
        var stamps: [FileStamp?]
        var seen: [FileStamp?]
        var readAt: Deadline
        /// The secrets of the cluster that protect session tickets; empty: random keys.
        var ticketSecrets: [[UInt8]] = []
        /// Whether a connection has taken the context since the last check.
        var isUsed = false
    }

    /// The configuration section that errors name. If several sections share the identity, it is the first one.
    private let section: String
    /// The name that the peer's certificate must have, if it differs from the dialled host.
    public let serverName: String?
    /// Whether both ends are authenticated by a shared secret instead of certificates.
    package let isPreShared: Bool
    let files: Files
    private let reading: Mutex<Reading>
    /// The keys that a client accepts now.
    private let pins: Mutex<KeyPins?>

    /// Time after which a server's context is recreated, to renew the keys of its session tickets.
    private static let ticketLife: TimeAmount = .hours(12)

    /// Reads the files. Main thread only.
    init(section: String, files: Files, serverName: String? = nil) throws(ConfigurationError) {
        self.section = section
        self.files = files
        self.serverName = serverName
        isPreShared = false
        pins = Mutex(files.pins)
        let stamps = Self.stamps(files)
        let context = try Self.read(files, section)
        reading = Mutex(Reading(context: context, stamps: stamps, seen: stamps, readAt: .now))
    }

    /// An identity without files, which is never refreshed. See `TLSContext.preShared`.
    /// - Parameter serverName: nil for a server.
    package init(secrets: [[UInt8]], serverName: String?) {
        section = ""
        files = Files(isServer: serverName == nil)
        self.serverName = serverName
        isPreShared = true
        pins = Mutex(nil)
        let context: TLSContext = .preShared(secrets: secrets, isServer: serverName == nil)
        reading = Mutex(Reading(context: context, stamps: [], seen: [], readAt: .now))
    }

    /// For `Dialer.handshakeTimeout`. In a burst, a peer's handshakes wait in line for longer than its dial timeout.
    /// Repeating them would only lengthen the line, and gossip ends the wait for a peer that has stopped.
    package var handshakeTimeout: TimeAmount? { isPreShared ? .seconds(10) : nil }

    /// The context for new connections. Any thread.
    public var context: TLSContext {
        reading.withLock {
            $0.isUsed = true
            return $0.context
        }
    }

    /// The same for other purposes than a connection.
    var currentContext: TLSContext { reading.withLock { $0.context } }

    var hasFiles: Bool { (files.certificate ?? files.key ?? files.authorities) != nil }

    /// Whether a connection has taken the context since the last call, or changed files wait to be read.
    func pollActivity() -> Bool { reading.withLock { exchange(&$0.isUsed, with: false) || $0.seen != $0.stamps } }

    /// A closure that returns the current context; called for each connection.
    public var source: @Sendable () -> TLSContext { { self.context } }

    /// Accepts the session tickets of all nodes that share these secrets. Main thread only.
    package func shareTickets(_ secrets: [[UInt8]]) {
        guard files.sharesTickets, !secrets.isEmpty else { return }
        reading.withLock { $0.ticketSecrets = secrets }
        context.shareTickets(secrets)
    }

    /// Replaces the pins of a client that has some. Main thread only.
    package func accept(pins new: KeyPins) {
        guard files.pins != nil, pins.withLock({ exchange(&$0, with: new) }) != new else { return }
        _ = refresh(isForced: true)
    }

    /// The result of checking the files.
    enum Refresh: Equatable {
        case unchanged, read
        /// The new files are invalid; the old context stays in use.
        case refused(String)
    }

    /// Reads the files again if they have changed, but have not changed since the last check, to avoid reading a
    /// half-written change. Reads them immediately if `isForced`. Main thread only.
    func refresh(isForced: Bool, now: Deadline = .now) -> Refresh {
        let stamps = Self.stamps(files)
        let isDue = reading.withLock { state in
            let isSettled = stamps == state.seen
            // Equal stamps share their memory, which matters with thousands of certificates.
            if !isSettled { state.seen = stamps }
            let isOld = files.isServer && !files.isLent && now - state.readAt > Self.ticketLife
            return isForced || (isSettled && (stamps != state.stamps || isOld))
        }
        guard isDue else { return .unchanged }
        var current: Files = files
        current.pins = pins.withLock { $0 }
        do throws(ConfigurationError) {
            let context = try Self.read(current, section)
            let secrets = reading.withLock { $0.ticketSecrets }
            if !secrets.isEmpty { context.shareTickets(secrets) }
            reading.withLock {
                $0 = Reading(context: context, stamps: stamps, seen: stamps, readAt: now, ticketSecrets: secrets)
            }
            return .read
        } catch {
            reading.withLock {
                $0.stamps = stamps
                $0.readAt = now
            }
            return .refused(error.message)
        }
    }

    private static func stamps(_ files: Files) -> [FileStamp?] {
        [files.certificate, files.key, files.authorities].map { $0.flatMap(FileStamp.init) }
    }

    private static func read(_ files: Files, _ section: String) throws(ConfigurationError) -> TLSContext {
        do throws(TLSFault) {
            guard files.isServer else {
                return try .client(
                    certificate: files.certificate, key: files.key, roots: files.authorities,
                    isUnchecked: files.isUnchecked, pins: files.pins)
            }
            if files.isLent { return try .lender(certificate: files.certificate ?? "", key: files.key ?? "") }
            return try .server(
                certificate: files.certificate, key: files.key, clientAuthorities: files.authorities,
                plainAnswer: files.plainAnswer)
        } catch {
            throw ConfigurationError(Self.words(error, files, section))
        }
    }

    private static func words(_ fault: TLSFault, _ files: Files, _ section: String) -> String {
        switch fault.part {
        case .certificate: return "\(section).cert: \(ShownText.value(files.certificate ?? "")): \(fault)"
        case .key: return "\(section).key: \(ShownText.secretFile(files.key ?? "")): \(fault)"
        case .authorities:
            let key = files.isServer ? "client_cas" : "root_cas"
            return "\(section).\(key): \(ShownText.value(files.authorities ?? "")): \(fault)"
        case .library: return "\(section): \(fault)"
        }
    }
}
