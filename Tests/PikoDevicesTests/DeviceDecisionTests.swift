// SPDX-License-Identifier: MIT
// Devices: which token counts, who has a name, and which secrets are random enough. No files, no clock.

import PikoCore
import TestSupport
import Testing

@testable import PikoDevices

struct DeviceDecisionTests {
    @Test("device file: a device keeps its own token beside the key, whichever key is there")
    func file() {
        let own = DeviceIdentityFile(token: "a.b.c", source: "token-1")
        #expect(DeviceIdentityFile(text: own.text) == own)
        #expect(DeviceIdentityFile(text: DeviceIdentityFile(secret: "xyz").text) == DeviceIdentityFile(secret: "xyz"))
        #expect(own.chooseToken(operatorTokenKind: .key, operatorTokenID: "token-1") == .own)
        #expect(own.chooseToken(operatorTokenKind: .key, operatorTokenID: "token-2") == .own)
        #expect(own.chooseToken(operatorTokenKind: .ordinary, operatorTokenID: "token-1") == .ordinary)
        #expect(DeviceIdentityFile(text: "").chooseToken(operatorTokenKind: .key, operatorTokenID: "token-1") == .none)
    }

    @Test("device file: a token that an earlier version put in the key's place counts until there is a newer one")
    func formerToken() {
        #expect(
            DeviceIdentityFile(secret: "left over").chooseToken(operatorTokenKind: .device, operatorTokenID: "token-1")
                == .given)
        let own = DeviceIdentityFile(token: "a.b.c", source: "token-1")
        #expect(own.chooseToken(operatorTokenKind: .device, operatorTokenID: "token-1") == .own)
        #expect(
            own.chooseToken(operatorTokenKind: .device, operatorTokenID: "token-2") == .given,
            "an operator has replaced it")
    }

    @Test("names: one machine has a name at a time")
    func claims() {
        let other = DeviceNameHolder(
            machineID: "b", since: 5, renewed: 6, address: "10.0.0.2:1", endpoint: "device-1 ssh")
        #expect(DeviceNameHolder(text: other.text) == other)
        for bits in 0..<32 {
            var facts = NameAvailability.NameUsage()
            let (isKnown, isOwn) = (bits & 1 > 0, bits & 2 > 0)
            if isKnown { facts.last = isOwn ? DeviceNameHolder(machineID: "a", address: "", endpoint: "") : other }
            facts.isServedHere = bits & 4 > 0
            facts.isServedElsewhere = bits & 8 > 0
            facts.isShared = bits & 16 > 0
            let claim = NameAvailability(of: "a", facts: facts)
            let isServed = facts.isServedHere || facts.isShared && facts.isServedElsewhere
            #expect(claim == (isKnown && isOwn ? .held : isServed ? .taken : .free), "\(facts)")
            facts.isNew = true
            #expect(
                NameAvailability(of: "c", facts: facts) == (claim == .free && !isKnown ? .free : .taken), "\(facts)")
        }
    }

    @Test("names: two services of one machine can have copies of a token, two machines cannot")
    func neighbours() {
        let machine = DeviceNameHolder(machineID: "a-1", address: "", endpoint: "device-1")
        #expect(machine.canShareName(with: "a-2", at: "device-1-ssh"))
        #expect(!machine.canShareName(with: "a-2", at: "device-1"))
        #expect(!machine.canShareName(with: "b-2", at: "device-1-ssh"))
    }

    @Test("names: devices that swapped their names are told apart by the age of their tokens")
    func swaps() {
        let changes: [String: [DeviceRename]] = [
            "a": [DeviceRename(time: 10, name: "b"), DeviceRename(time: 20, name: "b")],
            "b": [
                DeviceRename(time: 10, name: "a"), DeviceRename(time: 20, name: "a"), DeviceRename(time: 30, name: "c"),
            ],
            "c": [DeviceRename(time: 30, name: "b")],
        ]
        func last(_ name: String, _ time: WallTime) -> String {
            DeviceRename.resolveCurrentName(of: name, at: time) { changes[$0] ?? [] }.name
        }
        #expect(last("a", 5) == "a", "swapped twice")
        #expect(last("a", 10) == "c")
        #expect(last("b", 5) == "c")
        #expect(last("b", 10) == "a")
        #expect(last("b", 30) == "b")
        #expect(last("d", 0) == "d")
        #expect(DeviceRename.parseList(changes["b"]!.map(\.text).joined(separator: "\n")) == changes["b"])
    }

    private func renewal(
        _ madeAt: UInt64, newest: UInt64, same: Bool = true, cannotWrite: Bool = false, used: Bool = false
    ) -> DeviceTokenCloneCheck {
        var renewal = DeviceTokenCloneCheck()
        (renewal.madeAt, renewal.newest) = (WallTime.epoch + .days(madeAt), WallTime.epoch + .days(newest))
        (renewal.isSameMachine, renewal.cannotWrite, renewal.isStillUsed) = (same, cannotWrite, used)
        return renewal
    }

    @Test("renewal: a token stays in use only if its device cannot write")
    func renewals() {
        #expect(renewal(0, newest: 0, cannotWrite: true).staysInUse)
        #expect(!renewal(0, newest: 60, cannotWrite: false).staysInUse)
    }

    @Test("renewal: an old token of another machine is a copy, and never stays in use")
    func copies() {
        let copy = renewal(0, newest: 60, same: false, cannotWrite: true)
        #expect(copy.isDuplicate && !copy.staysInUse)
        #expect(
            !renewal(0, newest: 60, same: false, cannotWrite: true, used: true).isDuplicate, "it has restarted")
        #expect(!renewal(60, newest: 60, same: false).isDuplicate)
        #expect(!renewal(59, newest: 60, same: false).isDuplicate, "another service of the machine was faster")
    }
}
