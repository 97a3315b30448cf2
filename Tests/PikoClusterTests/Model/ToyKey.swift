// SPDX-License-Identifier: MIT
// A shared key and cipher for the gossip tests. It protects nothing, but opens only what was sealed with the same key,
// salt, purpose, nonce and header. The real cipher is tested in PikoEngineTests and Tests/EngineC.

@testable import PikoCluster
@testable import PikoCore

struct ToyKey: GossipSharedKey {
    let id: UInt32

    func cipher(salt: [UInt8], purpose: String) -> any GossipCipher {
        ToyCipher(PacketEnvelope.bytes(UInt64(id), 8) + salt + [0] + Array(purpose.utf8))
    }
}

final class ToyCipher: GossipCipher {
    private let key: [UInt8]
    private var nonces: Set<UInt64> = []

    init(_ key: [UInt8]) { self.key = key }

    // Plain loops over memory, because most of a debug build's time would be spent here.
    private func hash(_ parts: [ArraySlice<UInt8>], _ nonce: UInt64) -> UInt64 {
        var hash = (0xCBF2_9CE4_8422_2325 ^ nonce) &* 0x100_0000_01B3
        for part in parts {
            part.withUnsafeBytes { bytes in
                var index = 0
                while index < bytes.count {
                    hash = (hash ^ UInt64(bytes[index])) &* 0x100_0000_01B3
                    index += 1
                }
            }
            hash = (hash ^ UInt64(part.count)) &* 0x100_0000_01B3
        }
        return hash
    }

    private func mixed(_ text: ArraySlice<UInt8>, _ nonce: UInt64) -> [UInt8] {
        var mask = hash([key[...]], nonce)
        var mixed = Array(text)
        mixed.withUnsafeMutableBytes { bytes in
            var index = 0
            while index < bytes.count {
                bytes[index] ^= UInt8(truncatingIfNeeded: mask >> 56)
                mask = mask &* 6_364_136_223_846_793_005 &+ 1
                index += 1
            }
        }
        return mixed
    }

    private func tag(_ sealed: ArraySlice<UInt8>, _ nonce: UInt64, _ head: ArraySlice<UInt8>) -> [UInt8] {
        let hash = PacketEnvelope.bytes(hash([key[...], head, sealed], nonce), 8)
        return hash + hash
    }

    func seal(_ text: ArraySlice<UInt8>, nonce: UInt64, head: ArraySlice<UInt8>) -> [UInt8] {
        precondition(nonces.insert(nonce).inserted, "a nonce serves once")
        let sealed = mixed(text, nonce)
        return sealed + tag(sealed[...], nonce, head)
    }

    func open(_ sealed: ArraySlice<UInt8>, nonce: UInt64, head: ArraySlice<UInt8>) -> [UInt8]? {
        guard sealed.count >= GossipEnvelope.tagSize else { return nil }
        let text = sealed.dropLast(GossipEnvelope.tagSize)
        return tag(text, nonce, head) == Array(sealed.suffix(GossipEnvelope.tagSize)) ? mixed(text, nonce) : nil
    }
}
