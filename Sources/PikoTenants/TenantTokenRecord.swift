// SPDX-License-Identifier: MIT
// One entry of the kind `tenant-tokens`: a secret's statement that a tenant's token is genuine. A plain value.

import PikoCluster
import PikoCore
import PikoEngine
import PikoTokens

/// A secret of the agents' port, with its fingerprint.
struct VouchingKey: Sendable {
    let id: String
    fileprivate let bytes: [UInt8]

    init(secret: String) {
        id = SigningKeyFingerprints.fingerprint(of: secret)
        bytes = SecretText.keyBytes(secret)
    }
}

/// Its times are whole seconds.
struct TenantTokenRecord: Equatable, Sendable {
    static let kind: TableKind<Self> = TableKind("tenant-tokens", encode: { $0.text }, decode: { Self(text: $0) })

    var tenant: String
    var generation: Int
    /// The SHA-256 of the whole token, in hex.
    var digest: String
    var id: String
    var firstSeen: WallTime
    var address: String
    /// Updated once a day while the token has a tunnel, unless it is kept.
    var lastSeen: WallTime
    /// Includes the leeway.
    var expiry: WallTime
    /// Whether the record is from `keep-tokens`, and not from the secret that has signed the token.
    var isKept: Bool = false
    private(set) var keyID: String = ""
    private(set) var mac: [UInt8] = []

    /// Each secret has an entry of its own, so that no concurrent write replaces a voucher.
    var entryName: String { "\(tenant) \(generation) \(digest) \(keyID)" }

    func vouched(by key: VouchingKey) -> Self {
        var record = self
        record.keyID = key.id
        record.mac = Digest.sha256.authenticate(record.authenticatedBytes, secret: key.bytes)
        return record
    }

    func isVouched(by key: VouchingKey) -> Bool {
        keyID == key.id && Digest.sha256.isAuthentic(authenticatedBytes, code: mac, secret: key.bytes)
    }

    /// The prefix has spaces, so a record's code is never the signature of a token.
    private var authenticatedBytes: [UInt8] { Array("piko token record \(JSONValue.object(fields).text)".utf8) }

    /// Stored codes depend on these fields and on their order.
    private var fields: [(String, JSONValue)] {
        [
            ("tenant", .text(tenant)), ("generation", .number(UInt64(generation))), ("sha256", .text(digest)),
            ("id", .text(id)), ("first_seen", .number(firstSeen.wholeUnixSeconds)), ("addr", .text(address)),
            ("last_seen", .number(lastSeen.wholeUnixSeconds)), ("expires", expiryJSON), ("kept", .flag(isKept)),
            ("key", .text(keyID)),
        ]
    }

    private var expiryJSON: JSONValue { expiry == .distantFuture ? .null : .number(expiry.wholeUnixSeconds) }

    var text: String { JSONValue.object(fields + [("mac", .text(Base64URL.encode(mac)))]).text }

    /// What the admin API shows.
    var publicFields: [(String, JSONValue)] {
        [
            ("token_id", .text(id)), ("first_seen", .number(firstSeen.wholeUnixSeconds)), ("addr", .text(address)),
            ("expires", expiryJSON),
        ]
    }
}

extension TenantTokenRecord {
    init?(text: String) {
        guard let json = JSONValue(parsing: Array(text.utf8)), case .flag(let isKept)? = json["kept"] else {
            return nil
        }
        // A missing field needs no error: the code does not match then.
        func string(_ name: String) -> String { json[name]?.string ?? "" }
        func time(_ name: String) -> WallTime? { json[name]?.unsigned.map { WallTime(unixSeconds: $0) } }

        self.init(
            tenant: string("tenant"), generation: Int(clamping: json["generation"]?.unsigned ?? 0),
            digest: string("sha256"), id: string("id"), firstSeen: time("first_seen") ?? .epoch,
            address: string("addr"), lastSeen: time("last_seen") ?? .epoch, expiry: time("expires") ?? .distantFuture,
            isKept: isKept, keyID: string("key"), mac: Base64URL.decode(string("mac").utf8) ?? [])
    }
}
