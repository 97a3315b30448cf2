// SPDX-License-Identifier: MIT
// A year of three nodes with up to 60 names and a CA that works on one day of each third of a certificate's
// life. On the other days it is away, slow, full or refuses. Nodes restart and lose their disks, disks are full, clocks
// jump.

@testable import PikoACME
@testable import PikoCore

struct CertificateYear {
    private static let day = SimulatedCluster.day
    private static let domain = "a.example"

    /// Those that are wanted at once, which are as many as a week permits, and those that come later on the first day.
    private let names: [String]
    private let late: [String]
    /// Days for which the CA's certificates are valid.
    private let life: UInt64
    /// How many new names may be ordered in a week.
    private let limit: Int
    private var world: SimulatedCluster
    private var random: Dice
    /// What went wrong.
    private(set) var faults: [String] = []
    private(set) var issued = 0

    /// - Parameter keepsLimit: without it, the nodes do not know of the limit of a week.
    init(life: UInt64, names count: Int = 40, seed: UInt64, keepsLimit: Bool = true) {
        names = [Self.domain] + (1..<count).map { "web-\($0).a.example" }
        late = (0..<(count / 2)).map { "late-\($0).a.example" }
        limit = count
        self.life = life
        random = Dice(state: seed)
        world = SimulatedCluster(3, namesPerWeek: keepsLimit ? limit : 0)
        world.life = life * Self.day
        (world.step, world.pause) = (1000, 5000)
    }

    /// Days between two on which the CA works.
    private var third: UInt64 { max(life / 3, 1) }

    mutating func run(days: UInt64) {
        for (number, name) in names.enumerated() { world.want(name, at: number % 3) }
        for hour in 0..<(days * 24) {
            setAuthority(hour: hour)
            disturb(hour: hour)
            if hour >= 12 { wantLate(at: Int(hour % 3)) }
            // While nothing has failed, an hour makes no difference.
            world.run(seconds: 3600, idle: world.hasFailures ? 900_000 : 3_600_000)
            check(hour: hour)
        }
        count()
    }

    /// Clients come again and again until they get a certificate.
    private mutating func wantLate(at id: Int) {
        for name in late where !world.isValid(name, at: id) { world.want(name, at: id) }
    }

    private mutating func setAuthority(hour: UInt64) {
        let isGoodDay = hour / 24 % third == 0
        if isGoodDay {
            (world.authority, world.speed) = (.works, random.next(below: 4) == 0 ? 120 : 10)
        } else if hour % 6 == 0 {
            world.authority = [.away, .full, .strict, .strict][Int(random.next(below: 4))]
        }
    }

    private mutating func disturb(hour: UInt64) {
        let id = Int(random.next(below: 3))
        switch random.next(below: 24 * 20) {
        case 0..<10: world.restart(id, politely: random.next(below: 2) == 0)
        case 10: world.restart(id, politely: false, losesDisk: true)
        case 11...12: world.members[id].isDiskFull.toggle()
        case 13: world.members[id].clockError = Int64(random.next(below: 60 * Self.day)) - Int64(30 * Self.day)
        case 14...30: world.members[id].clockError = 0
        default: break
        }
        // One disk has room.
        if world.members.allSatisfy(\.isDiskFull) { world.members[id].isDiskFull = false }
    }

    private mutating func check(hour: UInt64) {
        // In the first hours, the first certificates are ordered. The late ones have to wait for a week, and then for a
        // day on which the CA works.
        let lateFrom = (7 + third - 1) / third * third + 1
        let due = (hour >= 3 ? names : []) + (hour >= lateFrom * 24 ? late : [])
        for id in world.members.indices {
            for name in due where !world.isValid(name, at: id) {
                faults.append("day \(hour / 24), hour \(hour % 24): node \(id) lacks \(name)")
            }
        }
    }

    private mutating func count() {
        issued = world.issued.count
        for (name, all) in Dictionary(grouping: world.issued, by: \.name) {
            let times = all.map(\.at)
            for index in times.indices.dropFirst(5) where times[index] < times[index - 5] + 7 * Self.day {
                faults.append("six certificates for \(name) within a week, until day \(times[index] / Self.day)")
            }
        }
        // The domain itself does not count.
        let endpoints = world.issued.filter { $0.name != Self.domain }
        let first = Dictionary(endpoints.map { ($0.name, $0.at) }) { min($0, $1) }.values.sorted()
        for index in first.indices.dropFirst(limit) where first[index] < first[index - limit] + 7 * Self.day {
            faults.append("more than \(limit) new names within a week")
        }
    }

    /// SplitMix64.
    struct Dice {
        var state: UInt64

        mutating func next(below limit: UInt64) -> UInt64 {
            state &+= 0x9E37_79B9_7F4A_7C15
            var value = state
            value = (value ^ (value >> 30)) &* 0xBF58_476D_1CE4_E5B9
            value = (value ^ (value >> 27)) &* 0x94D0_49BB_1331_11EB
            return (value ^ (value >> 31)) % limit
        }
    }
}
