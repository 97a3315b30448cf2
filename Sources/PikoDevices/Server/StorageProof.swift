// SPDX-License-Identifier: MIT
// Tracks whether a device has stored its new token during a key rotation. An agent without storage keeps a
// renewed token only in memory, so the server needs the old secret again at that agent's next start. A device proves
// that it has storage when it reboots and connects without enrolling again. Any thread.

import PikoControl
import PikoCore
import PikoTokens

extension DeviceNameRegistry {
    /// The placeholder for the machine ID if the token request had none.
    private static let unknownMachineID = "?"

    /// Called when a device gets a token signed with `secret`. If the device may be unable to store that token, this
    /// marks its storage as unproven.
    func trackTokenStorage(
        for assignment: DeviceTokenIssuer.NameAssignment, request: TokenRequest, secret: String
    ) {
        guard !request.hasStorage else { return table.setUnconfirmedTokenMachineID(nil, of: assignment.name) }

        let isUnproven: Bool
        if assignment.isFirst {
            isUnproven = table.unconfirmedTokenMachineID(of: assignment.name) != nil
        } else {
            guard let sent = request.agent.bearer else { return }
            let changesSecret = sent.signer.map { $0 != SigningKeyFingerprints.fingerprint(of: secret) } ?? false
            isUnproven =
                changesSecret
                || sent.name != assignment.name && table.unconfirmedTokenMachineID(of: sent.name) != nil
        }
        if isUnproven {
            table.setUnconfirmedTokenMachineID(request.agent.machineID ?? Self.unknownMachineID, of: assignment.name)
        }
    }

    /// Called when a device opens a tunnel. A new machine ID means that it has rebooted and still has its token.
    func confirmTokenStorageIfRebooted(of name: String, at machineID: String?) {
        guard let machineID, let last = table.unconfirmedTokenMachineID(of: name), last != machineID else { return }
        table.setUnconfirmedTokenMachineID(last == Self.unknownMachineID ? machineID : nil, of: name)
    }
}
