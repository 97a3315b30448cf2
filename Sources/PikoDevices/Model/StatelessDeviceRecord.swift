// SPDX-License-Identifier: MIT
// The record of a device without persistent storage, which presents the same credential at each start. It lets that
// device connect after the key that signed its credential is removed. A plain value, stored in the shared table.

struct StatelessDeviceRecord: Equatable, Sendable {
    /// Maximum number of recorded credentials. A device with A/B updates has two system images, and each may hold an
    /// old and a new credential.
    private static let maxCredentials = 4

    /// The device's name, and a time at which it had that name. An operator may have renamed the device since then.
    var name: DeviceRename
    /// Whether the device is known to have no storage. An agent that does not report it gets an unconfirmed record.
    var isConfirmed = false
    /// Digests of the tokens that the device has presented at its starts, oldest first.
    private(set) var credentials: [String] = []

    init(_ name: DeviceRename) { self.name = name }

    init?(text: String) {
        let parts = text.split(separator: " ", maxSplits: 2)
        guard parts.count == 3, let name = DeviceRename.parseList(String(parts[2])).first else { return nil }
        self.name = name
        isConfirmed = parts[0] == "1"
        credentials = parts[1].split(separator: ",").map(String.init)
    }

    var text: String { "\(isConfirmed ? 1 : 0) \(credentials.joined(separator: ",")) \(name.text)" }

    mutating func addCredentialDigest(_ credential: String) {
        guard !credentials.contains(credential) else { return }
        credentials = credentials.suffix(Self.maxCredentials - 1) + [credential]
        assert(credentials.count <= Self.maxCredentials)
    }
}
