// SPDX-License-Identifier: MIT
// What a dial had observed when it failed. A plain value. It describes the local network, so it is for this machine's
// log and status only, and is never sent to a server.

public struct DialFacts: Equatable, Sendable {
    public enum Step: String, Sendable {
        case dns, proxy, tcp, udp, tls, upgrade, token
    }

    /// A certificate that failed verification. Its texts are shortened and escaped.
    public struct Certificate: Equatable, Sendable {
        public var subject: String = ""
        public var issuer: String = ""
        /// The subject alternative names, separated by commas.
        public var names: String = ""
        /// Whether one of them is the name that was dialled.
        public var matchesHost: Bool = false
        /// nil unless the validity period is the reason.
        public var expiry: String?
        public var pin: KeyPins?
        /// nil unless the public key is the reason.
        public var expectedPins: KeyPins?
        public var isSelfSigned: Bool = false
        /// Whether it is from this machine's CA bundle, and not the peer's.
        public var isLocal: Bool = false
        /// How many certificates the peer has sent, including this one.
        public var chainLength: Int = 0

        public init() {}
    }

    /// The step that failed.
    public var step: Step?
    /// The IP address and port of the reported attempt: the proxy's, if there is one.
    public var address: String?
    /// Whether that is a loopback address, and this process runs in a container.
    public var isContainerLoopback: Bool = false
    /// Whether a server on another machine was dialled without an outbound proxy.
    public var isDirect: Bool = false
    public var certificate: Certificate?
    /// The first line of a response that is not a node's. Shortened and escaped.
    public var firstLine: String?

    public init(step: Step? = nil, address: String? = nil) {
        self.step = step
        self.address = address
    }
}
