// SPDX-License-Identifier: MIT
// The types of configuration values: how a text is parsed, how help shows the type, and what errors say. Pure.

import PikoCore

/// Describes how a value is written in flags and files.
public struct ValueType<Value> {
    /// The placeholder in help, such as "DURATION". Empty for a boolean, which needs no value.
    let placeholder: String
    /// Completes the error message "expected …".
    public private(set) var expected: String
    /// Parses the given texts: one for a scalar, any number for a list. Returns nil if they are invalid.
    public private(set) var read: ([String]) -> Value?
    /// Returns a text that is parsed as the same value; empty if there is no value.
    let write: (Value) -> String
    var isList = false
    var isSecret = false
    /// Whether the elements are header lines, whose values can contain commas.
    var hasHeaders = false
    /// What is wrong with a text that stands for a secret instead of being one. Never contains the text.
    private(set) var objection: (String) -> String? = { _ in nil }
    /// What errors show of texts that are invalid.
    private(set) var shown: ([String]) -> String = { $0.joined(separator: ",") }
    /// Whether a key with an empty value (an empty text or list, or null in a file) is treated as if it were missing.
    private(set) var takesNothing = true

    /// Returns the type with empty values as errors, except for an empty text that is written explicitly in a file. For
    /// every key that protects or restricts something: otherwise a variable without a value would silently allow
    /// everything. In a list, each element must have a value.
    func neverEmpty(_ expected: String? = nil) -> Self {
        var type = self
        type.expected = expected ?? self.expected
        type.takesNothing = false
        type.read = { [read] texts in
            let isEmpty = texts.isEmpty || texts.contains { $0.allSatisfy(\.isWhitespace) }
            return isEmpty ? nil : read(texts)
        }
        return type
    }

    /// Returns the type for a value that protects something: errors never show it, and a placeholder is none.
    fileprivate func secret() -> Self {
        var type = concealed()
        type.objection = SecretPlaceholder.describePlaceholder
        return type
    }

    /// Returns the type for a value that errors and logs never show.
    fileprivate func concealed() -> Self {
        var type = self
        type.isSecret = true
        return type
    }

    init(
        _ placeholder: String, _ expected: String, read: @escaping (String) -> Value?,
        write: @escaping (Value) -> String
    ) {
        self.placeholder = placeholder
        self.expected = expected
        self.read = { $0.count == 1 ? read($0[0]) : nil }
        self.write = write
    }

    /// Creates a type for lists. Spaces around the elements are removed.
    fileprivate init(
        list placeholder: String, _ expected: String, read: @escaping ([String]) -> Value?,
        write: @escaping (Value) -> String
    ) {
        self.placeholder = placeholder
        self.expected = expected
        self.read = { read($0.map(\.trimmed)) }
        self.write = write
        isList = true
    }
}

extension ValueType where Value: CustomStringConvertible {
    init(_ placeholder: String, _ expected: String, read: @escaping (String) -> Value?) {
        self.init(placeholder, expected, read: read, write: { $0.description })
    }
}

extension ValueType where Value: RawRepresentable<String> & CaseIterable {
    /// One of a few words, in any letter case.
    /// - Parameter some: the words that are allowed; nil: all of them.
    static func word(_ placeholder: String, among some: [Value]? = nil) -> Self {
        let words = (some ?? Array(Value.allCases)).map(\.rawValue)
        let expected = "\(words.dropLast().joined(separator: ", ")) or \(words.last ?? "")"
        let read = { (text: String) in words.contains(text.lowercased()) ? Value(rawValue: text.lowercased()) : nil }
        return Self(placeholder, expected, read: read, write: \.rawValue)
    }
}

extension ValueType {
    /// A value of the given type, or none.
    /// - Parameter mayBeEmpty: an empty text stands for none.
    static func optional<Wrapped>(_ type: ValueType<Wrapped>, mayBeEmpty: Bool = false) -> Self
    where Value == Wrapped? {
        let read: (String) -> Value? = { mayBeEmpty && $0.isEmpty ? .some(nil) : type.read([$0]).map(Optional.some) }
        return Self(type.placeholder, type.expected, read: read, write: { $0.map(type.write) ?? "" })
    }
}

extension ValueType<ConnectHeaders> {
    static var connectHeaders: Self {
        var type = Self(
            list: "LIST", "a list of headers such as \"X-Api-Key: KEY\"", read: { ConnectHeaders(lines: $0) },
            write: { $0.lines.joined(separator: ",") })
        type.hasHeaders = true
        type.objection = ConnectHeaders.describeMistake(in:)
        return type.neverEmpty().concealed()
    }
}

extension ValueType<Bool> {
    public static var boolean: Self { Self("", "true or false", read: { Bool(setting: $0) }) }
}

extension ValueType<String> {
    static var text: Self { Self("TEXT", "a text", read: { $0 }) }

    /// A text that `isValid` accepts, as it is written.
    private static func text(_ placeholder: String, _ expected: String, isValid: @escaping (String) -> Bool) -> Self {
        Self(placeholder, expected, read: { isValid($0) ? $0 : nil })
    }

    static var agentLabel: Self {
        let expected: String = "at most \(AgentLabel.maxLength) characters, without control characters"
        return Self("TEXT", expected, read: { AgentLabel.isValid($0.trimmed) ? $0.trimmed : nil })
    }

    static var healthTarget: Self {
        .text("PATH", "a path such as /healthz, a URL or tcp") { $0.isEmpty || HealthTarget($0) != nil }
    }

    static var path: Self { location("FILE", "a path") }

    static var folder: Self { location("FOLDER", "the path of a folder") }

    private static func location(_ placeholder: String, _ expected: String) -> Self {
        var type = Self(placeholder, expected, read: { $0 }).neverEmpty()
        type.objection = { $0.contains("-----BEGIN") ? "PEM text; save it in a file, and name that file here" : nil }
        return type
    }

    /// A token that is sent in a header: no spaces or control characters. Errors never show it.
    static var token: Self {
        let expected = "visible ASCII characters without spaces"
        return Self("TOKEN", expected, read: { visible($0.trimmed) ? $0.trimmed : nil }).neverEmpty().concealed()
    }

    /// Linux has at most 15 bytes for the name.
    static var congestionControl: Self {
        .text("ALGORITHM", "the name of a TCP congestion control, such as bbr") { text in
            (1...15).contains(text.utf8.count)
                && text.allSatisfy { $0.isASCII && ($0.isLowercase || $0.isNumber || $0 == "_") }
        }
    }

    /// A node's ID or a prefix of one. Headers contain lists of IDs, so commas are not allowed.
    static var nodeID: Self {
        .text("ID", "visible ASCII characters without spaces and commas") { visible($0) && !$0.contains(",") }
    }

    /// A secret key. Errors never show it.
    static func secret(_ expected: String) -> Self { secret(expected, SecretText.withoutTrailingNewlines) }

    /// An address that contains a secret. Errors never show it.
    static var webhook: Self {
        let expected = "a URL such as https://hooks.slack.com/services/..."
        return Self("URL", expected, read: { WebhookURL($0) == nil ? nil : $0.trimmed }).concealed()
    }

    /// A random secret that no two devices have.
    static var deviceSecret: Self {
        let expected = "\(DeviceSecret.length) random characters or more, such as those of 'openssl rand -hex 16'"
        let read: (String) -> String? = { DeviceSecret.looksRandom($0.trimmed) ? $0.trimmed : nil }
        return Self("SECRET", expected, read: read).neverEmpty().concealed()
    }

    /// A public key or certificate. Errors never show it.
    static var pem: Self { secret("a PEM public key or certificate", SecretText.normalizedPEM) }

    private static func secret(_ expected: String, _ read: @escaping (String) -> String) -> Self {
        Self("TEXT", expected, read: { SecretText.isEffectivelyEmpty($0) ? nil : read($0) }).neverEmpty().secret()
    }

    /// The status of a node (NodeStatus).
    static var nodeStatus: Self {
        let word = ValueType<NodeStatus>.word("STATUS")
        return Self(word.placeholder, word.expected, read: { word.read([$0])?.rawValue })
    }

    /// An endpoint, which must be usable as a path segment without encoding.
    static var endpoint: Self {
        .text("ENDPOINT", "an endpoint id of letters, digits and - . _ ~ : @", isValid: EndpointName.isValid)
    }

    /// An endpoint, or a part of one.
    static var endpointOrPart: Self {
        .text("ENDPOINT", "\(endpoint.expected), or a path route such as shop/api") { text in
            let names = text.split(separator: "/", omittingEmptySubsequences: false)
            let isOne = names.allSatisfy { EndpointName.isValid(String($0)) } && names.dropFirst().first != "_piko"
            return isOne && text.utf8.count <= 255
        }
    }

    /// The endpoint of an agent. On a device, one `*` stands for the part of the name that the device has for itself.
    public static var servedEndpoint: Self {
        let type = endpointOrPart
        return .text(type.placeholder, type.expected) { text in
            let own = text.split(separator: "*", maxSplits: 1, omittingEmptySubsequences: false)
            return type.read([own.joined(separator: "x")]) != nil
        }
    }

    /// The beginning of endpoint ids, and `*`.
    static var devices: Self {
        .text("DEVICES", "the beginning of an endpoint id and *, such as device-*") {
            $0.last == "*" && EndpointName.isValid("\($0.dropLast())x")
        }
    }

    /// A host name with a dot, in any case.
    static var domain: Self {
        Self("DOMAIN", "a domain such as piko.example.com") { text in
            let text = IDNA.toASCII(text).lowercased()
            let labels = text.split(separator: ".", omittingEmptySubsequences: false)
            let isName = labels.allSatisfy { label in
                (1...63).contains(label.utf8.count) && label.utf8.allSatisfy(ByteClass.isHostName)
            }
            // The last label of an address is a number.
            let isDomain = labels.count > 1 && isName && labels.last?.first?.isLetter == true
            return isDomain ? text : nil
        }.neverEmpty()
    }

    /// A host name that `isName` accepts.
    static func name(_ placeholder: String, _ expected: String, _ isName: @escaping (String) -> Bool) -> Self {
        Self(placeholder, expected) { text in
            let name = IDNA.toASCII(text)
            return isName(name) ? name : nil
        }
    }

    /// The name in a certificate.
    static var serverName: Self { .name("TEXT", "a text") { _ in true } }

    /// The value of a Host header, or a keyword.
    public static var hostHeader: Self {
        .name("HOST", "a host, host:port or rewrite") { text in
            Array(text.utf8).withUnsafeBytes { HostValue($0) != nil }
        }
    }

    private static func visible(_ text: String) -> Bool { text.utf8.allSatisfy { $0 > 0x20 && $0 < 0x7F } }
}

extension ValueType<[String]> {
    static var texts: Self { .texts("a list of texts") { _ in true } }

    /// Names of hosts. What people copy with them does not belong to the name: a scheme, a port, a path, a final dot.
    static func domains(_ expected: String) -> Self {
        let name: (Substring) -> String = { text in
            let rest = URLParts(text).afterScheme.prefix { $0 != "/" }
            // An IPv6 address has more than one colon.
            let host = rest.count { $0 == ":" } == 1 ? rest.prefix { $0 != ":" } : rest
            return IDNA.toASCII(host.last == "." ? host.dropLast() : host)
        }
        let read: ([String]) -> [String]? = { texts in
            let names = texts.flatMap { $0.split(whereSeparator: \.isWhitespace) }.map(name)
            return names.contains("") ? nil : names
        }
        return Self(list: "LIST", expected, read: read, write: { $0.joined(separator: ",") }).neverEmpty()
    }

    /// Host names, or URLs with them.
    static func hosts(_ expected: String) -> Self {
        Self(list: "LIST", expected, read: { $0.map(IDNA.toASCII) }, write: { $0.joined(separator: ",") })
            .neverEmpty()
    }

    /// Addresses and blocks of addresses (CIDR).
    static var networks: Self {
        .texts("a list of addresses or networks such as 10.0.0.0/8", TrustedProxies.isNetwork)
    }

    /// HTTP field names (RFC 9110 5.1).
    static var fieldNames: Self {
        .names("a list of header names") { !$0.isEmpty && $0.utf8.allSatisfy(ByteClass.isToken) }
    }

    /// Names of header fields that neither the framing nor Piko needs.
    static var changeableNames: Self {
        .names("a list of header names, none of them needed by HTTP or piko") { HeaderEdits.mayChange($0.utf8) }
    }

    /// Errors end before the first value, in case somebody has written whole headers with their secrets.
    private static func names(_ expected: String, _ isOne: @escaping (String) -> Bool) -> Self {
        var type = Self.texts(expected, isOne)
        type.shown = { String($0.map(\.trimmed).joined(separator: ",").prefix { $0 != ":" && !$0.isWhitespace }) }
        return type
    }

    /// Header lines of the form "Name: value". Errors never show them, because they may contain a password.
    static var headerLines: Self {
        var type = Self.texts("a list of headers such as \"X-Env: test\", none of them needed by HTTP or piko") {
            HeaderEdits.mayAdd($0.utf8)
        }
        type.hasHeaders = true
        return type.concealed()
    }

    static func texts(_ expected: String, _ isOne: @escaping (String) -> Bool) -> Self {
        let read: ([String]) -> [String]? = { $0.allSatisfy(isOne) ? $0 : nil }
        var type = Self(list: "LIST", expected, read: read, write: { $0.joined(separator: ",") })
        type.shown = { $0.map(\.trimmed).first { !isOne($0) && !$0.isEmpty } ?? $0.joined(separator: ",") }
        return type
    }
}

extension ValueType<[String]> {
    /// Secret keys. Errors never show them.
    static var secrets: Self {
        Self.texts("a list of secrets") { !SecretText.isEffectivelyEmpty($0) }.neverEmpty().secret()
    }
}

extension ValueType<String> {
    /// The subject of a token. `piko server revoke` must accept it, so it is neither a pattern nor a group.
    static var subject: Self {
        let read = { (text: String) -> String? in
            let name = text.trimmed
            let isPrintable = name.unicodeScalars.allSatisfy { $0.properties.generalCategory != .control }
            let isOne = !name.contains("*") && !name.lowercased().hasPrefix("group:")
            return isPrintable && isOne && name.utf8.count <= 255 ? name : nil
        }
        let expected = "a name of up to 255 bytes, without *, control characters or a leading group:"
        return Self("NAME", expected, read: read).neverEmpty()
    }
}

extension ValueType<[GossipSecret]> {
    /// The secrets of a cluster. Errors never show them.
    static var gossipSecrets: Self {
        let read: ([String]) -> [GossipSecret]? = { texts in
            let secrets = texts.compactMap { GossipSecret($0) }
            let isVoid = secrets.contains { $0.bytes.allSatisfy { $0 == 0 } }
            return secrets.count == texts.count && Set(secrets).count == secrets.count && !isVoid ? secrets : nil
        }
        let expected = "different keys of 32 bytes, each in 64 hex digits or in base64"
        return Self(list: "KEYS", expected, read: read) { $0.map(\.text).joined(separator: ",") }.neverEmpty().secret()
    }
}

extension ValueType<Int> {
    static func integer(_ range: ClosedRange<Int>) -> Self {
        Self("NUMBER", "a whole number from \(range.lowerBound) to \(range.upperBound)") { text in
            // YAML allows 1_000_000.
            Int(text.filter { $0 != "_" }).flatMap { range.contains($0) ? $0 : nil }
        }
    }
}

extension ValueType<Double> {
    static func decimal(_ range: ClosedRange<Double>) -> Self {
        let expected = "a number from \(brief(range.lowerBound)) to \(brief(range.upperBound))"
        return Self("NUMBER", expected, read: { Double($0).flatMap { range.contains($0) ? $0 : nil } }, write: brief)
    }

    private static func brief(_ value: Double) -> String {
        value == value.rounded() && value.magnitude < 1e15 ? String(Int(value)) : String(value)
    }
}

extension ValueType<Duration> {
    static var duration: Self {
        Self("DURATION", "a duration such as 10s or 1m30s", read: { Duration(configured: $0) }, write: \.configured)
    }

    static var positiveDuration: Self {
        let read: (String) -> Duration? = { text in Duration(configured: text).flatMap { $0 > .zero ? $0 : nil } }
        return Self("DURATION", "a duration above 0, such as 10s or 1m30s", read: read, write: \.configured)
    }
}

extension ValueType<Bandwidth> {
    static var bandwidth: Self {
        let expected = "a rate such as 5Mbit or 500kB/s, from 8kbit to 1000Gbit, or 0 for no limit"
        var type = Self("RATE", expected, read: { Bandwidth($0) }).neverEmpty()
        type.objection = { text in
            Bandwidth.readings(ofAmbiguous: text).map {
                "\(ConfigurationError.quoted(text)), which can mean \($0.bits) or \($0.bytes)"
            }
        }
        return type
    }
}

extension ValueType<LogLevel> {
    static var level: Self {
        Self("LEVEL", "debug, info, warn or error", read: { LogLevel(name: $0.lowercased()) }, write: \.name)
    }
}

extension ValueType<HostPort> {
    /// `port`: the port of a host alone; nil: host and port must be there.
    static func address(_ port: UInt16?) -> Self {
        Self("ADDRESS", "host:port or :port") { text in
            port.map { HostPort(text, portAloneOn: "", defaultPort: $0) } ?? HostPort(text)
        }
    }
}

extension ValueType<ConfiguredURL> {
    /// - Parameters:
    ///   - port: the usual port.
    ///   - mayBeDomain: whether a domain alone is enough.
    static func url(_ port: UInt16, mayBeDomain: Bool = true) -> Self {
        Self(
            "URL", "a URL such as http://localhost:\(port)" + (mayBeDomain ? " or https://piko.example.com" : ""),
            read: { ConfiguredURL(server: $0, usualPort: port, mayBeDomain: mayBeDomain) })
    }
}

extension ValueType<KeyPins?> {
    static var pins: Self {
        var type: Self = .optional(.init("PIN", KeyPins.expected, read: { KeyPins($0) }))
        // Elsewhere, such a text may be a key.
        type.objection = { KeyPins("sha256//\($0)") == nil ? nil : "\"\($0.trimmed)\", without sha256//" }
        return type.neverEmpty()
    }
}

extension ValueType<PublicURL> {
    static var publicURL: Self { Self("PATTERN", "a URL such as https://*.piko.example.com", read: { PublicURL($0) }) }
}

extension ValueType<OutboundProxy?> {
    /// The URL of a proxy. Errors never show it, because it may contain a password.
    static var optionalProxy: Self {
        Self.optional(.init("PROXY", OutboundProxy.expected, read: { OutboundProxy($0) }, write: \.text)).concealed()
    }
}
