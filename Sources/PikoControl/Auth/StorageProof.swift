// SPDX-License-Identifier: MIT
// Tracks whether a device has stored its token of a new secret. An older agent without storage renews in memory, and
// needs the old secret again at its next start. A start without an enrolment proves storage. Any thread.

import PikoCore
import PikoTokens

extension DeviceNaming {
    /// An agent of 0.1.0 sends nothing that identifies its process until it opens a tunnel.
    private static let unknownPlace = "?"

    /// A device gets a token that is signed with this secret.
    func trackStorage(_ answer: DeviceTokens.Answer, _ request: TokenRequest, secret: String) {
        guard !request.hasStorage else { return table.setUnprovenPlace(nil, of: answer.name) }
        let isUnproven: Bool
        if answer.isFirst {
            isUnproven = table.unprovenPlace(of: answer.name) != nil
        } else {
            guard let sent = request.agent.bearer else { return }
            let changesSecret = sent.signer.map { $0 != SigningKeys.id(of: secret) } ?? false
            isUnproven = changesSecret || sent.name != answer.name && table.unprovenPlace(of: sent.name) != nil
        }
        if isUnproven { table.setUnprovenPlace(request.agent.ownPlace ?? Self.unknownPlace, of: answer.name) }
    }

    /// A device opens a tunnel. Its place changes at each boot.
    func trackStorage(of name: String, at place: String?) {
        guard let place, let last = table.unprovenPlace(of: name), last != place else { return }
        table.setUnprovenPlace(last == Self.unknownPlace ? place : nil, of: name)
    }
}
