// SPDX-License-Identifier: MIT
// No name lacks a valid certificate in a bad year, and the CA's limits are kept. `make test` runs ten days with
// six names, `make test-all` the year with 60.

import Foundation
import Testing

@testable import PikoACME
@testable import PikoCore

struct CertificateYearTests {
    private static let isLong = ProcessInfo.processInfo.environment["PIKO_YEAR"] != nil

    @Test("a bad authority, lost disks and wrong clocks: HTTPS works", arguments: isLong ? [6, 45, 90] : [6])
    func year(life: UInt64) {
        var year = CertificateYear(life: life, names: Self.isLong ? 40 : 6, seed: 1)
        year.run(days: Self.isLong ? 365 : 10)
        #expect(year.faults.isEmpty, "\(year.faults.count) faults, first: \(year.faults.prefix(3))")
        #expect(year.issued >= 6)
    }

    @Test("the year notices if the limit of a week is not kept")
    func limit() {
        var year = CertificateYear(life: 6, names: 6, seed: 1, keepsLimit: false)
        year.run(days: 1)
        #expect(year.faults.contains { $0.hasPrefix("more than 6 new names") }, "\(year.faults)")
    }
}
