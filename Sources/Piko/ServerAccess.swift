// SPDX-License-Identifier: MIT
// Turns what the program passed to `Piko` into the settings of the engine's tunnels and dials. Mistakes in it are
// reported by the first call that needs the value. Any thread.

import Logging
import PikoClient
import PikoCore
import PikoEngine
import Synchronization

/// The URLs, the token and the certificates for one server.
final class ServerAccess: Sendable {
    /// A URL as the program wrote it, and the parameter that it came from.
    typealias URLText = (parameter: String, text: String)

    let logger: Logger
    let resumptionWarning: ResumptionWarning
    /// nil: that of the token.
    private let upstream: URLText?
    private let proxy: URLText?
    private let token: PikoToken?
    private let options: PikoOptions
    private let isInsecure: Bool
    private let certificates: Mutex<[KeyPins?: Certificates]> = Mutex([:])
    /// The first token that could be read. Later ones do not change the server.
    private let firstToken: Mutex<String?> = Mutex(nil)
    private let pools: Mutex<[LoopBound<EndpointConnectionPool>]> = Mutex([])

    init(upstream: URLText?, proxy: URLText?, _ token: PikoToken?, _ options: PikoOptions, _ logger: Logger) {
        self.upstream = upstream
        self.proxy = proxy
        self.token = token
        self.options = options
        self.logger = logger
        resumptionWarning = ResumptionWarning(logger: logger)
        isInsecure = options.insecure || Environment["PIKO_INSECURE"].flatMap { Bool(setting: $0.trimmed) } == true
        if isInsecure { logger.warning("insecure is set") }
    }

    deinit {
        for pool in pools.withLock({ $0 }) { pool.postOnce { $0.retireAll() } }
    }

    /// The connections that the sessions of `connect` share on this loop.
    func pool(on loop: EventLoop) -> LoopBound<EndpointConnectionPool> {
        pools.withLock { pools in
            if let pool = pools.first(where: { $0.loop === loop }) { return pool }
            let pool: LoopBound<EndpointConnectionPool> = LoopBound(on: loop)
            loop.post { pool.value = EndpointConnectionPool() }
            pools.append(pool)
            return pool
        }
    }

    /// The settings of a listener's tunnels.
    func tunnels(for endpoint: String) throws(PikoError) -> UpstreamTunnelSettings {
        let server = try link(to: upstream)
        guard !endpoint.isEmpty else { throw PikoError(.configuration, "endpoint: expected a name, got \"\"") }
        var settings = UpstreamTunnelSettings(endpointID: endpoint, server)
        settings.tenantID = options.tenant ?? ""
        settings.tunnels = options.tunnels
        // Only a refusal ends the first dial. Everything else is retried, without a limit of time.
        settings.once = true
        settings.firstTimeout = .max / 4
        settings.attemptTimeout = timeout
        settings.resumeTimeout = TimeAmount(options.resume)
        return settings
    }

    /// The settings of connections to TCP endpoints.
    func dial() throws(PikoError) -> EndpointDial {
        var settings = EndpointDial(try link(to: proxy))
        settings.timeout = timeout
        settings.resumeTimeout = TimeAmount(options.resume)
        settings.onUnresumable = { [resumptionWarning] in
            resumptionWarning.log(endpoint: $0, missingHeader: "x-piko-listener")
        }
        return settings
    }

    private var timeout: TimeAmount { max(TimeAmount(options.timeout), .milliseconds(1)) }

    private func link(to url: URLText?) throws(PikoError) -> ServerDialSettings {
        var connect: ForwardConnectConfiguration = ForwardConnectConfiguration()
        switch token?.source {
        case .text(let text): connect.token = text
        case .file(let path): connect.tokenFile = path
        case nil: break
        }

        var sources: ConnectSources = ConnectSources(port: .proxy)
        if let url { sources.url = try parse(url) }
        sources.token = firstToken(of: connect)
        sources.trust = ServerTrust(pin: options.pin.flatMap { KeyPins($0) }, rootCAs: options.rootCertificates ?? "")
        let choice: ServerChoice = sources.choose()
        guard choice.urlSource != .default else {
            throw PikoError(
                .configuration, "token: expected a readable token that has its server's URL; or use Piko(url:token:)")
        }
        connect.apply(choice)
        if let pin = options.pin, KeyPins(pin) == nil || connect.url.scheme != .https {
            throw PikoError(.configuration, "pin: expected an https URL, and \(KeyPins.expected), got \"\(pin)\"")
        }

        var link = ServerDialSettings(connect, tls: try tls(for: connect.url, pins: connect.tls.pin))
        link.tokenFileKey = "token"
        link.proxy = try outboundProxy(for: connect.url)
        guard token != nil, !isInsecure else { return link }

        do throws(ConfigurationError) {
            try LocalMachine.current.checkTokenIsEncrypted(
                to: link.url, via: link.proxy, key: url?.parameter ?? "token", wayOut: "PikoOptions.insecure")
        } catch {
            throw PikoError(.configuration, error.message)
        }
        return link
    }

    private func parse(_ url: URLText) throws(PikoError) -> ConfiguredURL {
        if let valid = ConfiguredURL(url.text) { return valid }
        let shown: String = ShownText.value(url.text)
        throw PikoError(
            .configuration,
            "\(url.parameter): expected an http or https URL such as https://piko.example.com, got \"\(shown)\"")
    }

    private func firstToken(of connect: ForwardConnectConfiguration) -> String? {
        firstToken.withLock { first in
            // An unreadable file is ignored here, because the dial reports it.
            if first == nil, let text = try? TokenFile.read(connect.tokenFile, otherwise: connect.token) {
                first = UnverifiedToken(text).isJWT ? text : nil
            }
            return first
        }
    }

    private func outboundProxy(for url: ConfiguredURL) throws(PikoError) -> OutboundProxy? {
        if let text = options.outboundProxy {
            if let proxy = OutboundProxy(text) { return proxy }
            throw PikoError(.configuration, "outboundProxy: expected a URL such as http://user:password@proxy:3128")
        }
        do throws(ConfigurationError) {
            return try ProxyEnvironment { Environment[$0] }.proxy(for: url)
        } catch {
            throw PikoError(.configuration, error.message)
        }
    }

    private func tls(for url: ConfiguredURL, pins: KeyPins?) throws(PikoError) -> (@Sendable () -> TLSContext)? {
        let certificates: Certificates = certificates.withLock { all in
            let own: Certificates = all[pins] ?? Certificates(options, pins: pins)
            all[pins] = own
            return own
        }
        guard url.scheme == .https, !certificates.isEmpty else { return nil }
        _ = try certificates.read()
        return certificates.current
    }
}
