// SPDX-License-Identifier: MIT
// Names devices and signs their tokens. A device presents the shared enrolment key and its own secret, and gets a name
// and a token for the endpoints of that name. The name is derived from the secret, so a repeated request gets the same
// one. No I/O; DeviceNameRegistry supplies the table's data. Any thread.

import PikoCore
import PikoTokens

/// Chooses the name and signs the token for one request of a device.
struct DeviceTokenIssuer {
    static let path = "/piko/v1/token"
    static let secretLength = 32...128
    /// How long a device's token is valid.
    static let life: TimeAmount = .days(365)

    struct Refusal: Error {
        let status: UInt16
        let text: StaticString
        /// Whether the device was refused only for lack of `connect.device_id`. The setting
        /// `upstream.allow_devices_without_id` would admit it.
        var lacksID = false
    }

    struct NameAssignment: Equatable {
        var name: String
        /// The id of the enrolment key with which the device first enrolled.
        let key: String
        /// The earliest issue time that the new token may have.
        var since: WallTime
        /// Whether this is an enrolment and not a renewal.
        var isFirst = false
        /// Whether the device used its hardware digest as its secret. Any holder of the enrolment key who knows the
        /// hardware could then take the device's name.
        var isBare = false
        /// The name derived from the device's secret, if the device keeps an earlier name derived from its hardware.
        var ownName: String?
        /// The name derived from the device's secret, before any swap. nil for a renewal, and for a device that gets
        /// its reserved name back after its token expired.
        var enrolledAs: String?
        /// Whether the device has enrolled with this secret before.
        var isRepeated = false
    }

    /// The configuration section with the secrets that sign tokens.
    let auth: AuthConfiguration
    let now: WallTime
    /// Returns the renames of a name.
    let changes: (String) -> [DeviceRename]
    /// Returns the address from which the device of this name last connected; nil for an unknown name.
    let lastHost: (String) -> String?
    /// Returns the name in the `StatelessDeviceRecord` for a device's secret and a name pattern.
    var recordedName: (_ secret: String, _ pattern: String) -> String? = { _, _ in nil }
    /// The name reserved for the requesting machine, whose token has just expired.
    var returning: DeviceRename?
    /// Whether a device may use its hardware digest as its secret (`upstream.allow_devices_without_id`).
    var admitsBare = false
    /// The secret that signs the token. If it is nil, the first secret of `auth` is used.
    var signingSecret: String?
    /// Time by which the slowest clock of the cluster is behind `now`.
    var lag: TimeAmount = .zero
    /// The tenant that the device's current token names. `epoch` is the generation of that tenant if it was added
    /// through the admin API.
    var tenant: String?
    var epoch: TenantEpoch?

    var secret: String { signingSecret ?? auth.secrets.first ?? "" }

    /// - Parameters:
    ///   - grant: the grant of the token that the device presents.
    ///   - secret: `DeviceTokenRequestHeaders.secret`
    ///   - machine: `DeviceTokenRequestHeaders.hardware`
    ///   - host: the device's IP address.
    func assignName(to grant: TokenGrant?, secret: String?, hardwareDigest machine: String?, host: String) -> Result<
        NameAssignment, Refusal
    > {
        guard let grant, !auth.secrets.isEmpty else {
            return .failure(Refusal(status: 403, text: "no secret for tokens: set upstream.auth.hmac_secret_key"))
        }

        if let name = grant.bearer.subject, let key = grant.bearer.key {
            let last = DeviceRename.resolveCurrentName(of: name, at: grant.bearer.madeAt, changes: changes)
            return .success(NameAssignment(name: last.name, key: key, since: last.time))
        }

        guard let pattern = grant.device, pattern.hasSuffix("*") else {
            return .failure(
                Refusal(status: 403, text: "not a token for devices: make one with 'piko token agent --device'"))
        }
        guard let secret, Self.secretLength.contains(secret.utf8.count) else {
            return .failure(Refusal(status: 400, text: "x-piko-device missing"))
        }

        let own = findOrDeriveDeviceName(forSecret: secret, pattern: pattern, key: grant.bearer)
        var assignment = NameAssignment(name: own.name, key: grant.bearer.tokenID, since: .epoch, isFirst: true)
        if let returning, !own.isKnown, returning.name.dropLast(TokenID.length) == pattern.dropLast() {
            assignment.name = returning.name
            assignment.since = returning.time
            return .success(assignment)
        }

        assignment.enrolledAs = own.name
        assignment.isRepeated = lastHost(own.name) != nil
        if secret == machine {
            // Refuse the hardware digest if this name was swapped before. A swap shows that the device has moved to a
            // real secret.
            let isFree = changes(own.name).isEmpty
            guard isFree, own.isKnown || admitsBare else {
                return .failure(
                    Refusal(status: 403, text: "this device can keep nothing: set connect.device_id", lacksID: isFree))
            }
            assignment.isBare = true
            return .success(assignment)
        }

        let last = DeviceRename.resolveCurrentName(of: own.name, at: .epoch, changes: changes)
        assignment.name = last.name
        assignment.since = last.time
        if last.time == .epoch,
            let former = machine.map({ findOrDeriveDeviceName(forSecret: $0, pattern: pattern, key: grant.bearer).name }
            ),
            changes(former).isEmpty, lastHost(former) == host
        {
            assignment.name = former
            assignment.ownName = last.name
        }
        return .success(assignment)
    }

    /// Returns the name for a device's secret, and whether a device of that name is known. A known device keeps its
    /// name with any enrolment key. A new name is derived with the server secret that signed the enrolment key, so
    /// reordering the server's secrets does not change it.
    private func findOrDeriveDeviceName(forSecret secret: String, pattern: String, key: TokenIdentifiers) -> (
        name: String, isKnown: Bool
    ) {
        assert(!auth.secrets.isEmpty, "assignName refuses requests if there is no secret")
        if let name = recordedName(secret, pattern) { return (name, true) }
        let secrets = (auth.verifyingSecret(of: key).map { [$0] } ?? []) + auth.secrets.reversed()
        let names = secrets.map { deriveName(from: secret, pattern: pattern, serverSecret: $0) }
        let known = names.first { lastHost($0) != nil || !changes($0).isEmpty }
        return (known ?? names[0], known != nil)
    }

    /// Assigns a new name to a clone, whose name another machine holds.
    /// - Parameter machineID: the clone's machine ID, from which the new name is derived.
    func assignName(insteadOf taken: NameAssignment, machineID: String) -> NameAssignment {
        var assignment = taken
        let pattern = "\(taken.name.dropLast(TokenID.length))*"
        assignment.name =
            taken.ownName
            ?? deriveName(from: "\(taken.name) \(machineID)", pattern: pattern, serverSecret: auth.secrets.last ?? "")
        assignment.ownName = nil
        assignment.isBare = false
        return assignment
    }

    /// Derives a device name by hashing the device's secret. The server's secret is part of the hash, so that a device
    /// cannot choose its name.
    private func deriveName(from secret: String, pattern: String, serverSecret: String) -> String {
        let purpose = "piko device \(SecretText.lossyText(serverSecret))"
        return pattern.dropLast() + TokenID.shortDigest(of: Array(secret.utf8), key: purpose)
    }

    func signToken(for assignment: NameAssignment) -> String {
        // Compute the expiry from no earlier than the issue time of the device's current token. If this node's clock is
        // far behind, all other nodes would otherwise see the new token as expired, and the device could never connect
        // again.
        let now = max(now, assignment.since)

        var content = TokenContent(endpoints: [assignment.name, "\(assignment.name)-*"], expiry: now + Self.life)
        content.subject = assignment.name
        content.key = assignment.key
        // Take the issue time from the slowest clock of the cluster. An issue time in the future would be inherited by
        // all later tokens of the device.
        content.issuedAt = max(self.now - lag, assignment.since, epoch?.notBefore ?? .epoch)
        // A tenant's token lists no endpoints, because they follow from its subject.
        if tenant != nil {
            content.tenant = tenant
            content.generation = epoch?.generation
            content.endpoints = []
        }

        return TokenMaker.token(content, for: auth, secret: secret)
    }
}

extension TokenIdentifiers {
    /// The token's issue time in whole seconds; `.epoch` if it has none.
    var madeAt: WallTime { WallTime(unixSeconds: min(max(issuedAt?.unixSeconds ?? 0, 0), 1e11)).rounded(.down) }
}
