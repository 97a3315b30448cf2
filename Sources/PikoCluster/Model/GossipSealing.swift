// SPDX-License-Identifier: MIT
// The cryptographic interface of encrypted gossip: a key that the nodes share, and ciphers derived from it. PikoControl
// implements it with OpenSSL, tests with something simpler.

/// A key that the nodes of a cluster share.
protocol GossipSharedKey {
    /// Identifies the key in messages without revealing anything about it.
    var id: UInt32 { get }
    /// Derives a cipher for one purpose. Ciphers with a different salt or purpose are independent.
    func cipher(salt: [UInt8], purpose: String) -> any GossipCipher
}

/// Encrypts and authenticates messages. Each nonce may be used only once per cipher.
protocol GossipCipher: AnyObject {
    /// Returns the encrypted text followed by a tag of `GossipEnvelope.tagSize` bytes. `head` is authenticated but not
    /// encrypted.
    func seal(_ text: ArraySlice<UInt8>, nonce: UInt64, head: ArraySlice<UInt8>) -> [UInt8]
    /// Returns the decrypted text, or nil if it is not authentic.
    func open(_ sealed: ArraySlice<UInt8>, nonce: UInt64, head: ArraySlice<UInt8>) -> [UInt8]?
}

/// Why something that arrived on the gossip port was rejected. Used for a counter and a log line.
enum GossipRejection: String, CaseIterable, Sendable {
    /// It is not a gossip message.
    case malformed
    /// It is not encrypted, but this node requires encryption.
    case unsealed
    /// It is encrypted, but this node has no keys.
    case sealed
    /// It is encrypted with a key that this node does not have.
    case unknownKey = "unknown_key"
    /// It was not written by a node that has the key.
    case forged
    /// It was written for a previous run of this node, for another node, or too long ago.
    case stale
    /// It was already received.
    case replayed
    /// The sender has no ID or address, or one that is too long.
    case unnamed
    /// The sender uses the ID of this node.
    case ownID = "own_id"
    /// The connection ended before the message was complete.
    case truncated
    /// No complete message arrived in time, or the other end did not read the reply in time.
    case late
    /// A limit was reached.
    case bound
}

/// The format of encrypted gossip.
enum GossipEnvelope {
    /// The first byte of everything encrypted. No message kind and no MessagePack value begins with it.
    static let mark: UInt8 = 0xC1
    static let tagSize = 16
    static let randomSize = 16
    /// The number of bytes that encryption adds to a packet.
    static let packetSize = PacketEnvelope.headSize + tagSize

    /// The byte after the mark.
    enum Kind: UInt8 { case packet = 1, call, answer }

    static func isSealed(_ bytes: ArraySlice<UInt8>) -> Bool { bytes.first == mark }
}

/// The head of an encrypted packet: mark, kind, key ID, the random ID of the sender's run, its timestamp, and the echo
/// of a timestamp of the receiver. Numbers are big-endian.
struct PacketEnvelope: Equatable {
    static let headSize = 38

    var keyID: UInt32
    /// A random ID for one run of the sender, which is also the salt of its cipher.
    var life: [UInt8]
    /// The sender's timestamp, higher than any it sent before. Also the nonce.
    var stamp: UInt64
    /// The latest timestamp that the sender received from the receiver; 0 if there is none.
    var echo: UInt64

    var head: [UInt8] {
        [GossipEnvelope.mark, GossipEnvelope.Kind.packet.rawValue] + Self.bytes(UInt64(keyID), 4) + life
            + Self.bytes(stamp, 8) + Self.bytes(echo, 8)
    }

    /// Returns nil if the bytes are not an encrypted packet.
    static func read(_ packet: ArraySlice<UInt8>) -> PacketEnvelope? {
        guard packet.count >= headSize + GossipEnvelope.tagSize else { return nil }
        let at = packet.startIndex
        guard packet[at] == GossipEnvelope.mark, packet[at + 1] == GossipEnvelope.Kind.packet.rawValue else {
            return nil
        }
        return PacketEnvelope(
            keyID: UInt32(number(packet[(at + 2)..<(at + 6)])), life: Array(packet[(at + 6)..<(at + 22)]),
            stamp: number(packet[(at + 22)..<(at + 30)]), echo: number(packet[(at + 30)..<(at + 38)]))
    }

    static func bytes(_ value: UInt64, _ count: Int) -> [UInt8] {
        (0..<count).map { UInt8(truncatingIfNeeded: value >> UInt64(8 * (count - 1 - $0))) }
    }

    static func number(_ bytes: ArraySlice<UInt8>) -> UInt64 { bytes.reduce(0) { $0 << 8 | UInt64($1) } }
}
