// SPDX-License-Identifier: MIT
// The token of a device: at its first start the agent exchanges the key in `connect.token_file` for a token of its own,
// keeps that in a file beside it, and renews it each month. The operator's file is never written to. Nothing can lock
// the device out in between: it asks with a text that it keeps until it has the token, so it gets the same name again.
// Confined to the control loop.

import FoundationEssentials
import PikoClient
import PikoCore
import PikoEngine

/// The device's name and token.
struct DeviceIdentity: Equatable, Sendable {
    var name: String
    /// nil if an operator has given the device another token, in `connect.token_file`.
    var token: String?
    /// The operator's file. A reload may name another one.
    let file: String
    /// Tells the machine from others with a copy of the token.
    let place: String

    /// Returns the configuration with the device's name and token: `*` in an endpoint id stands for the part of the
    /// name that no other device has.
    func applied(to configuration: AgentConfiguration) -> AgentConfiguration {
        var configuration = configuration
        configuration.listeners = configuration.listeners.map(applied(to:))
        guard configuration.connect.tokenFile == file else { return configuration }
        if let token { (configuration.connect.token, configuration.connect.tokenFile) = (token, "") }
        return configuration
    }

    func applied(to listener: ListenerConfiguration) -> ListenerConfiguration {
        var listener = listener
        listener.endpointID.replace("*", with: name.suffix(TokenID.length))
        return listener
    }
}

/// Gets and renews the token.
final class DeviceToken {
    /// What a token says about its use. Only the server can verify it.
    struct Claims {
        /// The device that the token is for; nil: none.
        let name: String?
        /// Whether it is a key with which devices get a token of their own.
        let isKey: Bool
        /// Seconds since 1970; 0: unknown.
        let issuedAt: Double

        init?(_ token: String) {
            guard let claims = JOSEText(Array(token.utf8))?.claims else { return nil }
            name = claims.piko?.key == nil ? nil : claims.sub
            isKey = claims.piko?.device != nil
            issuedAt = claims.iat ?? 0
        }

        static func given(_ token: String) -> DeviceFile.Given {
            guard let claims = Claims(token) else { return .ordinary }
            return claims.isKey ? .key : claims.name == nil ? .ordinary : .device
        }
    }

    /// A clock that shows an earlier time was not set: the beginning of 2025.
    private static let firstTime = 1_735_689_600.0
    /// Seconds after which a token is renewed.
    private static let month = 30.0 * 86_400
    /// Milliseconds between two looks whether it is time.
    private static let interval: UInt64 = 3_600_000
    private static let timeout: UInt64 = 10_000
    /// The longest pause of a device without a token.
    private static let longestPause: UInt64 = 60_000

    private let configuration: AgentConfiguration
    private let tls: TLSIdentity?
    private let log: Log
    private let loop: EventLoop
    private let onIdentity: (DeviceIdentity) -> Void
    private let place: String
    private var timer: Timer?
    private var exchange: PageExchange?
    /// The content of `connect.token_file`, as last read.
    private var given: String
    private var isOrdinary = false
    /// The device's own token; nil: it has none yet.
    private var own: String?
    /// The same, as it is on the disk. The server learns from it that a device still needs it that cannot write.
    private var kept: String?
    /// The server may not accept the token: it has refused a tunnel, or the operator's file has the key of another one.
    private var isDoubtful = false
    /// The endpoint of a refused tunnel, until the device has asked about it.
    private var refused: String?
    private var identity: DeviceIdentity?
    /// The random text while a token is on the disk that the server does not accept.
    private var spare: String?
    /// When the device got its last token, in milliseconds of the loop's clock; nil: not since the start.
    private var renewedAt: UInt64?
    private var pause: UInt64 = 1_000
    /// When the device may ask again because of a refused tunnel, in milliseconds of the loop's clock.
    private var nextRequest: UInt64 = 0
    private var reported: Set<String> = []

    private var file: String { configuration.connect.tokenFile }

    /// - Parameters:
    ///   - token: the content of `connect.token_file`.
    ///   - onIdentity: called when the device has its name, and for each change.
    init(
        _ token: String, _ configuration: AgentConfiguration, tls: TLSIdentity?, log: Log, on loop: EventLoop,
        onIdentity: @escaping (DeviceIdentity) -> Void
    ) {
        given = token
        self.configuration = configuration
        self.tls = tls
        self.log = log.named("agent")
        self.loop = loop
        self.onIdentity = onIdentity
        place = Machine.place(of: configuration.connect.tokenFile)
    }

    func start() {
        timer = Timer(on: loop) { [unowned self] in look() }
        readOwnFile()
        look()
    }

    func end() {
        timer = nil
        exchange?.cancel()
        exchange = nil
    }

    private func look() {
        readAgain()
        if refused != nil { doubtToken() }
        guard !isOrdinary else {
            if reported.insert("replaced").inserted {
                log.info("connect.token_file was replaced: this agent does not renew it")
            }
            if let identity { tell(name: identity.name, token: nil) }
            timer?.arm(Self.interval)
            return
        }
        guard let own, let claims = Claims(own) else { return ask(with: given) }
        // The server has told this time with the token. It counts only while the device's clock is not set: if the
        // server's clock was wrong that day, all certificates would seem to have expired.
        let isKnown = TokenClock.now < Self.firstTime && claims.issuedAt > 0 && claims.issuedAt < 1e12
        TLSContext.know(time: isKnown ? Int64(claims.issuedAt) : 0)
        // The disk may have room by now.
        if own != kept { try? keep(own) }
        let age = TokenClock.now - claims.issuedAt
        // A device without a clock cannot know how old its token is, so it renews it at each start and a month later.
        let isDue = age < 0 ? isMonthOver : age >= Self.month
        guard isDue || isDoubtful else {
            connect(with: own)
            timer?.arm(Self.interval)
            return
        }
        ask(with: kept ?? own)
    }

    /// Whether the device got no token for a month, or since its start.
    private var isMonthOver: Bool { renewedAt.map { Double(loop.now - $0) >= 1000 * Self.month } ?? true }

    /// The server has refused a tunnel: the device is locked out, or another machine has its name.
    func wasRefused(_ endpoint: String) {
        guard exchange == nil, own != nil else { return }
        refused = endpoint
        if loop.now < nextRequest { timer?.arm(nextRequest - loop.now) } else { look() }
    }

    private func doubtToken() {
        nextRequest = loop.now + 1_000
        let last = own
        // Another agent of this machine may have a newer token already.
        readOwnFile()
        if own == last { isDoubtful = true } else { refused = nil }
    }

    // MARK: The files

    /// An operator may have replaced the file.
    private func readAgain() {
        guard let text = try? TokenFile.read(file, otherwise: ""), text != given else { return }
        given = text
        readOwnFile()
    }

    private func readOwnFile() {
        let stored = DeviceFile(beside: file)
        let id = JOSEText(Array(given.utf8)).map(TokenID.of) ?? ""
        let choice = stored.choice(given: Claims.given(given), id: id)
        // A token that came with the image of a container belongs to all of them.
        let isOfImage = choice == .own && Claims.given(given) == .key && !configuration.connect.deviceID.isEmpty
        if isOfImage, (try? stored.write(beside: file)) == nil { return }
        isOrdinary = choice == .ordinary
        isDoubtful = choice == .own && stored.source != id
        switch choice {
        case .own: (own, kept) = (stored.token, stored.token)
        case .given: (own, kept) = (given, given)
        case .none, .ordinary: break
        }
    }

    private func keep(_ token: String) throws(DurableFile.Failure) {
        let source = JOSEText(Array(given.utf8)).map(TokenID.of) ?? ""
        try DeviceFile(token: token, source: source).write(beside: file)
        kept = token
    }

    /// Returns the same text until the device has its token, also after a loss of power. Empty if it cannot be written.
    private func random() -> String {
        let stored = DeviceFile(beside: file)
        if !stored.secret.isEmpty { return stored.secret }
        let hasToken = !stored.token.isEmpty
        if hasToken, let spare { return spare }
        let random = (0..<4).map { _ in TokenID.random() }.joined()
        // The server may accept the token again, so it stays until there is another one.
        let next = hasToken ? stored : DeviceFile(secret: random)
        guard (try? next.write(beside: file)) != nil else { return "" }
        if hasToken { spare = random }
        return random
    }

    /// The text from which the device's name follows. Empty if the device can keep nothing.
    private var secret: String {
        let id = configuration.connect.deviceID
        if !id.isEmpty { return Machine.digest(id, for: "piko device") }
        let random = random()
        if random.isEmpty, reported.insert("nothing kept").inserted {
            log.warn("this device can keep nothing: others could take its name") {
                $0.add("hint", "set connect.device_id to 32 random characters, other ones on each device")
            }
        }
        return Machine.formerIdentity(random, file: file)
    }

    // MARK: The server

    private func ask(with token: String) {
        let connect = configuration.connect
        var request = PageRequest(url: connect.url, target: DeviceTokens.path, timeout: Self.timeout)
        request.method = "POST"
        request.tls = tls
        request.proxy = connect.proxyURL
        request.longest = 64 << 10
        request.fields = [("authorization", "Bearer \(token)"), ("content-length", "0")]
        if !connect.tenantID.isEmpty { request.fields.append(("x-piko-tenant-id", connect.tenantID)) }
        let isFirst = Claims(token)?.isKey == true
        request.fields.append(("x-piko-place", place))
        if let refused { request.fields.append(("x-piko-taken", refused)) }
        refused = nil
        if isFirst {
            request.fields.append((DeviceTokens.field, secret))
            request.fields.append((DeviceTokens.machineField, Machine.formerIdentity("", file: file)))
        } else if token == kept, (try? keep(token)) == nil {
            request.fields.append(("x-piko-unsaved", "1"))
        }
        exchange = PageExchange(request, on: loop) { [unowned self] in
            exchange = nil
            take($0, asked: token, isFirst: isFirst)
        }
        exchange?.start()
    }

    private func take(_ answer: Result<PageReply, PageFailure>, asked: String, isFirst: Bool) {
        var reason: String
        switch answer {
        case .failure(let failure): reason = failure.reason
        case .success(let reply):
            if reply.status == 200, let new = Self.token(reply.text), let name = Claims(new)?.name {
                return take(new, name, isFirst: isFirst)
            }
            isDoubtful = false
            let text = ErrorText.read(reply.body)
            reason = "status \(reply.status)\(text.isEmpty ? "" : ": \(text)")"
            // Another server, or a device that was switched off for a year. Who is locked out stays out.
            let isOver = reply.status == 401 && TokenFault(text: text) != .revoked
            if isOver, !isFirst, own == nil || own == asked, Claims.given(given) == .key { return ask(with: given) }
        }
        if let own, own != asked, !isFirst { return ask(with: own) }
        fail(reason, isFirst: isFirst)
    }

    private static func token(_ text: String) -> String? {
        struct Answer: Decodable { let token: String }
        return try? JSONDecoder().decode(Answer.self, from: Data(text.utf8)).token
    }

    private func take(_ new: String, _ name: String, isFirst: Bool) {
        readAgain()
        guard !isOrdinary else {
            tell(name: identity?.name ?? name, token: nil)
            return look()
        }
        pause = 1_000
        reported = []
        renewedAt = loop.now
        isDoubtful = false
        if isFirst, own == nil, configuration.connect.deviceID.isEmpty {
            // Another agent of this machine may have been faster.
            readOwnFile()
            if own != nil { return look() }
        }
        own = new
        do throws(DurableFile.Failure) {
            try keep(new)
        } catch {
            let isExpected = !configuration.connect.deviceID.isEmpty
            log.write(isExpected ? .debug : .warn, "cannot keep the token of this device: it will ask again") {
                $0.add("error", error.description)
            }
        }
        connect(with: new)
        if isFirst { log.info("device has a token of its own") { $0.add("name", name) } }
        timer?.arm(Self.interval)
    }

    /// Lets the agent connect with this token.
    private func connect(with token: String) {
        if let name = Claims(token)?.name { tell(name: name, token: token) }
    }

    private func tell(name: String, token: String?) {
        let new = DeviceIdentity(name: name, token: token, file: file, place: place)
        guard new != identity else { return }
        if let identity, identity.name != name {
            log.warn("this device has another name now") {
                $0.add("name", name)
                $0.add("before", identity.name)
            }
        }
        identity = new
        onIdentity(new)
    }

    /// Reports each reason once. The device asks again forever, faster while it has no token.
    private func fail(_ reason: String, isFirst: Bool) {
        if reported.count < 16, reported.insert(reason).inserted {
            log.warn(isFirst ? "no token for this device yet" : "token not renewed") {
                $0.add("url", configuration.connect.url.description)
                $0.add("error", reason)
            }
        }
        if let own { connect(with: own) }
        timer?.arm(.random(in: pause / 2...pause))
        pause = min(pause * 2, isFirst ? Self.longestPause : Self.interval)
    }
}

extension DeviceFile {
    /// Reads the device's own file beside the operator's. Empty if there is none.
    init(beside file: String) {
        self.init(text: SystemLimits.contents(Self.path(beside: file)) ?? "")
    }

    fileprivate func write(beside file: String) throws(DurableFile.Failure) {
        try DurableFile.write(Array(text.utf8), to: Self.path(beside: file))
    }
}
