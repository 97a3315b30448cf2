// SPDX-License-Identifier: MIT
// Gives devices tokens of their own. A device asks with the key that many devices have, and gets a name and a token for
// the endpoints of this name; later it exchanges this token for a newer one. A device that did not get the answer asks
// again and gets the same name. Decides only; DeviceNaming knows who is there. Any thread.

import PikoCore

/// A device's request for a token.
struct DeviceTokens {
    static let path = "/piko/v1/token"
    /// The field with a text that only this device knows. Its name follows from it.
    static let field = "x-piko-device"
    /// The field with a text that follows from the device's hardware. Earlier versions have also sent it in the first
    /// field if they could not write. Only devices that have a name from then keep it.
    static let machineField = "x-piko-machine"
    static let secretLength = 32...128
    /// Seconds for which a device's token is valid.
    static let life: UInt64 = 365 * 86_400

    struct Refusal: Error {
        let status: UInt16
        let text: StaticString
    }

    struct Answer: Equatable {
        var name: String
        /// The token that let the device in first.
        let key: String
        /// The new token must not be older than this. Seconds since 1970.
        var since: UInt64
        /// The device did not have a token of its own yet.
        var isFirst = false
        /// The device has no secret. Others with the same hardware could take its name.
        var isBare = false
        /// The name that follows from the device's secret, if it keeps an earlier one instead.
        var ownName: String?
    }

    /// The section whose secret signs the token.
    let auth: AuthConfiguration
    /// Seconds since 1970.
    let now: UInt64
    /// The changes of a name.
    let changes: (String) -> [NameChange]
    /// The host from which a device of this name came last; nil: there was none.
    let lastHost: (String) -> String?

    /// - Parameters:
    ///   - grant: what the token permits with which the device asks.
    ///   - secret: the value of `field`.
    ///   - machine: the value of `machineField`.
    ///   - host: where the device is.
    func answer(to grant: TokenGrant?, secret: String?, machine: String?, host: String) -> Result<Answer, Refusal> {
        guard let grant, !auth.hmacSecretKey.isEmpty else {
            return .failure(Refusal(status: 403, text: "no secret for tokens: set upstream.auth.hmac_secret_key"))
        }
        if let name = grant.bearer.subject, let key = grant.bearer.key {
            let last = NameChange.last(of: name, at: grant.bearer.madeAt, changes)
            return .success(Answer(name: last.name, key: key, since: last.time))
        }
        guard let pattern = grant.device, pattern.hasSuffix("*") else {
            return .failure(Refusal(status: 403, text: "not a token for devices: make one with 'piko token --device'"))
        }
        guard let secret, Self.secretLength.contains(secret.utf8.count) else {
            return .failure(Refusal(status: 400, text: "x-piko-device missing"))
        }
        let former = machine.map { deviceName($0, pattern) }.flatMap {
            lastHost($0) != nil && changes($0).isEmpty ? $0 : nil
        }
        var answer = Answer(name: "", key: grant.bearer.tokenID, since: 0, isFirst: true)
        if secret == machine {
            guard let former else {
                return .failure(Refusal(status: 403, text: "this device can keep nothing: set connect.device_id"))
            }
            (answer.name, answer.isBare) = (former, true)
            return .success(answer)
        }
        let last = NameChange.last(of: deviceName(secret, pattern), at: 0, changes)
        (answer.name, answer.since) = (last.name, last.time)
        if last.time == 0, let former, lastHost(former) == host { (answer.name, answer.ownName) = (former, last.name) }
        return .success(answer)
    }

    /// The answer for a machine whose name another one has.
    /// - Parameter place: tells the machine from others.
    func answer(insteadOf taken: Answer, place: String) -> Answer {
        var answer = taken
        answer.name = taken.ownName ?? deviceName("\(taken.name) \(place)", "\(taken.name.dropLast(TokenID.length))*")
        (answer.ownName, answer.isBare) = (nil, false)
        return answer
    }

    /// With the secret of the server, so that no device can choose its name.
    private func deviceName(_ secret: String, _ pattern: String) -> String {
        let purpose = "piko device \(SecretText.lossy(auth.hmacSecretKey))"
        return pattern.dropLast() + TokenID.shortName(of: Array(secret.utf8), for: purpose)
    }

    func token(for answer: Answer) -> String {
        // The clock of this server may be late, but it is at least the time when the device's present token was made.
        // Otherwise the new one could have expired for all other servers, and the device would be locked out for good.
        let now = max(now, answer.since)
        var content = TokenContent(endpoints: [answer.name, "\(answer.name)-*"], expiry: now + Self.life)
        content.subject = answer.name
        content.key = answer.key
        content.issuedAt = now
        return TokenMaker.token(content, for: auth)
    }
}

extension TokenBearer {
    /// When the token was made, in seconds since 1970; 0: unknown.
    var madeAt: UInt64 { UInt64(min(max(issuedAt ?? 0, 0), 1e11)) }
}
