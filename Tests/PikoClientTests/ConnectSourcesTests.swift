// SPDX-License-Identifier: MIT
// The choice of server, token and trust, for the grid of all sources.

import TestSupport
import Testing

@testable import PikoClient
@testable import PikoCore

private let staging = ConfiguredURL("https://staging.example.com")!
private let production = ConfiguredURL("https://production.example.com")!
private let elsewhere = ConfiguredURL("https://elsewhere.example.com")!

private func pin(_ byte: UInt8) -> KeyPins { KeyPins("sha256//" + Base64.encode(Array(repeating: byte, count: 32)))! }

private struct Token {
    var url: ConfiguredURL?
    var pin: KeyPins?

    var text: String {
        let claims = url.map { #"{"piko_url":"\#($0)","piko_pin":"\#(pin!)"}"# } ?? #"{"sub":"ann"}"#
        return [#"{"alg":"HS256"}"#, claims, "signature"].map { Base64URL.encode(Array($0.utf8)) }.joined(
            separator: ".")
    }
}

private func login(at url: ConfiguredURL, for port: ServerPortKind, _ trust: ServerTrust) -> SavedLogin {
    var login = SavedLogin(url: url, agents: url, login: Token().text)
    login.port = port
    login.pin = trust.pin
    login.rootCAs = trust.rootCAs
    return login
}

@Suite(.blocking) struct ConnectSourcesTests {
    @Test(arguments: [ServerPortKind.proxy, .upstream]) func eachValueComesFromItsFirstSource(port: ServerPortKind) {
        let urls = [nil, staging, elsewhere]
        let tokens = [nil, Token(), Token(url: staging, pin: pin(1))]
        let trusts = [ServerTrust(), ServerTrust(pin: pin(2)), ServerTrust(rootCAs: "own.pem")]
        let first = login(at: staging, for: port, ServerTrust(rootCAs: "staging.pem"))
        let second = login(at: production, for: port, ServerTrust(pin: pin(3)))
        let installed = [ServerTrust(pin: pin(1).adding(pin(4))), ServerTrust(rootCAs: "installed.pem")]
        let saved: [([SavedLogin], ServerTrust?)] =
            [[], [first], [second], [second, first]].map { ($0, nil) } + installed.map { ([], $0) }

        for (url, urlVariable) in urls.flatMap({ one in urls.map { (one, $0) } }) {
            for (token, tokenVariable) in tokens.flatMap({ one in tokens.map { (one, $0) } }) {
                for (fileVariable, trust) in tokens.flatMap({ one in trusts.map { (one, $0) } }) {
                    for (logins, replaced) in saved {
                        var sources = ConnectSources(port: port)
                        sources.url = url
                        sources.urlVariable = urlVariable.map { "\($0)/".uppercased() }
                        sources.token = token?.text
                        sources.tokenVariable = tokenVariable?.text
                        sources.tokenFileVariable = fileVariable?.text
                        sources.trust = trust
                        sources.logins = logins
                        sources.replaced = replaced.map { (staging, $0) }
                        let choice = sources.choose()

                        let hasVariables = url == nil || urlVariable == nil || url == urlVariable
                        let set = token ?? (hasVariables ? tokenVariable : nil)
                        let given = set ?? (hasVariables ? fileVariable : nil)
                        let usable = set == nil ? logins : []
                        let local = ConfiguredURL(host: "localhost", port: port == .proxy ? 8000 : 8001)
                        let server = [url, urlVariable, given?.url, usable.first?.url, local].compactMap(\.self)[0]
                        let own = usable.first { $0.url == server }
                        let tokenSources: [(ServerChoice.Source, Bool)] = [
                            (.user, token != nil), (.variable, set != nil), (.login, own != nil),
                            (.tokenFileVariable, given != nil), (.default, true),
                        ]
                        let trusts: [(ServerChoice.Source, ServerTrust?)] = [
                            (.user, trust == ServerTrust() ? nil : trust), (.login, own?.trust),
                            (.replaced, server == staging ? replaced : nil),
                            (.token, given?.url == server ? ServerTrust(pin: given?.pin) : nil),
                            (.default, ServerTrust()),
                        ]
                        let expected = trusts.first { $0.1 != nil }!

                        let isRight =
                            choice.url.isSame(as: server) && choice.tokenSource == tokenSources.first(where: \.1)?.0
                            && choice.trustSource == expected.0 && choice.trust == expected.1
                        if !isRight { return #expect(isRight, "\(sources) gave \(choice)") }
                    }
                }
            }
        }
    }

    @Test func aTokenForAnotherKeyOutranksOnlyASavedPin() {
        var sources = ConnectSources(port: .proxy)
        sources.token = Token(url: staging, pin: pin(2)).text
        sources.replaced = (staging, ServerTrust(pin: pin(1)))
        #expect(sources.choose().trust == ServerTrust(pin: pin(2)))

        sources.trust.pin = pin(1)
        #expect(sources.choose().trust == ServerTrust(pin: pin(1)))
    }

    @Test func onlyTheUsersURLStandsForTheLoginAboveIt() {
        let endpoint = ConfiguredURL("https://db.staging.example.com")!
        var sources = ConnectSources(port: .proxy)
        sources.logins = [SavedLogin(url: staging, agents: staging, login: "login_ann")]
        sources.tokenFileVariable = Token(url: endpoint, pin: pin(1)).text
        #expect(sources.choose().url == endpoint && sources.choose().tokenSource == .tokenFileVariable)

        sources.url = endpoint
        #expect(sources.choose().url == staging && sources.choose().tokenSource == .login)
    }
}
