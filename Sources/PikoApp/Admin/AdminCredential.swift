// SPDX-License-Identifier: MIT
// Chooses the token of a command that queries the admin port. Main thread.

import PikoConfig
import PikoCore
import PikoEngine
import PikoRuntime
import PikoTokens

extension StatusConfiguration {
    private static let ownTokenLifetime: TimeAmount = .seconds(60)

    /// Chooses the token for the admin port. In order of precedence: a flag, the environment, a token signed with the
    /// local server's secret, the user's saved login.
    /// - Parameters:
    ///   - scope: the scope that the command needs; nil for revocations.
    ///   - flags: the flags that were given, by key path. If `--server.url` is among them, no token is signed, because
    ///     a signed token may only be sent to the address in the local server's configuration.
    mutating func resolveTokenAndServerAddress(scope: AdminScope?, flags: [String: [String]]) throws {
        try check()
        if flags["insecure"] == nil { try FlagReader(Self.keys).applyInsecureVariable(to: &self) }
        try readTokenFromPipeOrEnvironment()
        let needsToken = token.isEmpty && tokenFile.isEmpty
        var isOwnServer = false

        if flags["server.url"] == nil, needsToken || !file.path.isEmpty, let local = LocalServerLocator.find(file) {
            do {
                let server = try local.loadConfiguration()
                let hasSecret = !server.secretFile.isEmpty
                if hasSecret || !file.path.isEmpty { useAdminPort(of: server.admin) }
                if hasSecret, needsToken { signAdminToken(scope: scope, for: server.admin) }
                // The rule resolves no names, but this machine's server can bind only a name of this machine.
                isOwnServer = file.path.isEmpty && NumericAddress(ignoringZone: url.host) == nil
            } catch let error as ConfigurationError where file.path.isEmpty {
                // This is not fatal yet: the admin port may need no token, or accept the user's login.
                signingFailure = "cannot sign a token: \(error.message)"
            }
        }
        applySavedLoginIfNoToken()

        guard !insecure, !isOwnServer, !token.isEmpty || !tokenFile.isEmpty else { return }
        try LocalMachine.current.checkTokenIsEncrypted(
            to: url, via: nil, key: "server.url", step: "Run the command on a node, or set admin.tls and use https://")
    }

    /// Reads the token now, because a pipe can be read only once and a command may send several requests.
    private mutating func readTokenFromPipeOrEnvironment() throws {
        if tokenFile == "-" || FileStamp(tokenFile)?.isRegular == false {
            let content: [UInt8]
            do throws(InputFile.Failure) {
                content = try tokenFile == "-" ? InputFile.readStandardInput() : InputFile.read(tokenFile)
            } catch {
                throw ConfigurationError("server.token_file: expected a readable file; \(error.reason)")
            }
            token = try Self.parseToken(in: TextFileDecoding.decode(content) ?? "", from: "server.token_file")
            tokenFile = ""
        } else if token.isEmpty, tokenFile.isEmpty,
            let text = ConfigurationVariables.environmentValue(of: Self.variable),
            !text.isEmpty
        {
            token = try Self.parseToken(in: text, from: Self.variable)
        }
    }

    private static func parseToken(in text: String, from source: String) throws -> String {
        let token = text.trimmed
        guard !token.isEmpty, token.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) else {
            throw ConfigurationError("\(source): expected a token of visible ASCII characters")
        }
        return token
    }

    private mutating func signAdminToken(scope: AdminScope?, for admin: AdminConfiguration) {
        var content = TokenContent(endpoints: nil, expiry: WallTime.now + Self.ownTokenLifetime)
        content.issuedAt = .now
        content.subject = SigningSecretUsageTracker.localPrefix + XDGUserFolder.userName
        content.scope = scope
        token = TokenMaker.token(content, for: admin.auth)
    }

    private mutating func useAdminPort(of admin: AdminConfiguration) {
        var host = admin.bindAddr.host
        if HostClassifier.isWildcard(host) { host = host == "::" ? "::1" : "127.0.0.1" }
        url = ConfiguredURL(scheme: admin.tls.isEnabled ? .https : .http, host: host, port: admin.bindAddr.port)
        guard admin.tls.isEnabled, tls == ClientTLSConfiguration() else { return }

        tls = admin.tls.client
        // Skips verification on loopback: certificates rarely name that address, and the traffic stays on the host.
        if HostClassifier.isLoopback(host) { tls.insecureSkipVerify = true }
    }
}
