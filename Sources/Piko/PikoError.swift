// SPDX-License-Identifier: MIT
// The errors of the SDK. Each text says what happened and what to do about it.

import PikoClient
import PikoCore
import PikoEngine

/// Why a call failed. The description says what to do.
///
/// ```swift
/// do {
///     let database = try await piko.connect("my-postgres")
/// } catch let error as PikoError where error.code == .noListener {
///     print("the database is not connected yet")
/// }
/// ```
public struct PikoError: Error, Sendable, CustomStringConvertible {
    /// The kinds of errors. Later versions may add some.
    public struct Code: Hashable, Sendable, CustomStringConvertible {
        /// The name of the kind.
        public let description: String

        /// A URL, a file or an option is not valid.
        public static let configuration = Code(description: "configuration")
        /// The server asks for a token, or does not accept this one.
        public static let unauthorized = Code(description: "unauthorized")
        /// Nothing serves the endpoint at the moment.
        public static let noListener = Code(description: "no listener")
        /// The server cannot be reached.
        public static let unreachable = Code(description: "unreachable")
        /// The server answered, but does not accept the connection.
        public static let refused = Code(description: "refused")
        /// An open connection was lost before both sides had finished.
        public static let connectionLost = Code(description: "connection lost")
        /// The program has already closed the connection, or its sending direction.
        public static let closed = Code(description: "closed")
        /// The system has no descriptor, port or memory left.
        public static let resources = Code(description: "resources")
    }

    /// What kind of error it is.
    public let code: Code
    /// What happened, and what to do about it.
    public let description: String

    init(_ code: Code, _ description: String) {
        self.code = code
        self.description = description
    }
}

extension PikoError {
    static let closed = PikoError(.closed, "the connection is closed; expected no write after finish() or close()")

    /// An open connection has ended with an error.
    init(lost error: EngineError) {
        self.init(
            .connectionLost, "the connection was lost: \(error); connect again if the peer can repeat what is missing")
    }

    /// The system did not give what a call needs.
    init(missing what: String, _ error: EngineError) {
        let advice = error.isExhaustion ? "; raise the limit for open files (ulimit -n)" : ""
        self.init(.resources, "\(what): \(error)\(advice)")
    }

    /// - Parameter place: the server's URL.
    init(_ failure: DialFailure, at url: String) {
        switch failure.reason {
        case .token(let text): self.init(.configuration, text)
        case .refused(let refusal) where refusal.receivedPath != nil && refusal.status == 404:
            self.init(.refused, "\(url) refused the connection: \(failure.summary); check the path of the URL")
        case .refused(let refusal) where refusal.receivedHost != nil:
            self.init(.refused, "\(url) refused the connection: \(failure.summary)")
        case .refused(let refusal): self.init(refusal, at: url)
        case .unsupported: self.init(.refused, "\(url) refused the connection: \(failure)")
        case .malformed, .invalidUpgrade:
            self.init(.refused, "\(url) did not upgrade the connection: \(failure.summary)")
        case .transport, .proxy:
            self.init(.unreachable, "cannot reach \(url): \(failure.summary)\(Self.advice(failure))")
        }
    }

    private init(_ refusal: Refusal, at url: String) {
        switch (refusal.status, refusal.reason) {
        case (let status, .foreign(let kind)) where kind != .blank:
            let message = "\(url) responded with status \(status): \(refusal.text)"
            switch status {
            case 401: self.init(.unauthorized, message)
            case 502...504: self.init(.unreachable, message)
            default: self.init(.refused, message)
            }
        // An ingress may have its own login, or remove the token.
        case (401, .foreign), (401, .token(.missing)): self.init(.unauthorized, "\(url) responded with \(refusal)")
        case (401, _):
            self.init(.unauthorized, "\(url) refused the token: \(refusal.text); pass a valid one as Piko(url:token:)")
        case (502, .proxy(.noUpstreams)) where !refusal.hasSurprisingCause:
            self.init(.noListener, "nothing serves this endpoint now; start its agent or listener")
        case (502...504, _): self.init(.unreachable, "\(url) responded with \(refusal)")
        default: self.init(.refused, "\(url) refused the connection: \(refusal)")
        }
    }

    private static func advice(_ failure: DialFailure) -> String {
        guard let error = failure.transportError else { return "; check the proxy in the environment or the options" }
        return switch error.cause {
        case .name: "; check the host name"
        case .refused: failure.facts.isDirect ? "" : "; check the port, and whether the server runs"
        case .unreachable: "; check the network and the firewall"
        case .notTLS: "; check whether a firewall has sent this response, or the port lacks TLS"
        case .authority: "; " + failure.facts.untrustedHint(peer: "server", setting: "PikoOptions.rootCertificates")
        case .clientCertificate: "; set PikoOptions.certificate and PikoOptions.key"
        case .otherKey: "; no token was sent. If the server has a new key, get a new token"
        case .otherName, .date, .oldTLS, .other: ""
        }
    }
}
