// SPDX-License-Identifier: MIT
// The addresses that stand in for the hosts and targets of `piko forward network`. Pure.

import PikoCore

struct AddressAndPort: Hashable {
    let address: NumericAddress
    let port: UInt16
}

/// Each host has a number, and with it two addresses, which never change.
///
/// DNS answers have the one in 247.77.0.0/16. That block is reserved, so an address that leaks to a process outside
/// the filter reaches nothing. The stand-in ports listen on the one in 127.77.0.0/16.
struct StandInAddresses {
    static let localhost: NumericAddress = ipv4(0x7F00_0001)
    /// The number 0 is that of the forward's own DNS server.
    static let nameServer: NumericAddress = ipv4(portBlock)

    private static let answerBlock: UInt64 = 0xF74D_0000
    private static let portBlock: UInt64 = 0x7F4D_0000
    private static let maxHosts: Int = 0xFFFF
    /// Unlike the zeros that most programs leave there.
    private static let firstMark: UInt32 = 0xB100_0000

    private typealias Port = (local: AddressAndPort, target: NetworkTarget)

    private var hosts: [NetworkTarget.Host] = []
    private var numbers: [NetworkTarget.Host: UInt64] = [:]
    private var ports: [Port] = []
    /// The system reuses the number of a port that has closed. The last one is the newest.
    private var portIndices: [AddressAndPort: [Int]] = [:]

    private static func ipv4(_ value: UInt64) -> NumericAddress { NumericAddress(high: 0, low: 0xFFFF << 32 | value) }

    /// Both return nil if the table is full.
    mutating func answer(for host: NetworkTarget.Host) -> NumericAddress? {
        number(of: host).map { Self.ipv4(Self.answerBlock | $0) }
    }

    mutating func portAddress(for host: NetworkTarget.Host) -> NumericAddress? {
        number(of: host).map { Self.ipv4(Self.portBlock | $0) }
    }

    private mutating func number(of host: NetworkTarget.Host) -> UInt64? {
        if numbers[host] == nil, hosts.count < Self.maxHosts {
            hosts.append(host)
            numbers[host] = UInt64(hosts.count)
        }
        return numbers[host]
    }

    /// Returns the mark for addresses that are redirected to this port.
    mutating func addPort(at local: AddressAndPort, for target: NetworkTarget) -> UInt32 {
        let index: Int = portIndices[local]?.first { ports[$0].target == target } ?? ports.count
        if index == ports.count { ports.append((local, target)) }
        portIndices[local] = (portIndices[local] ?? []).filter { $0 != index } + [index]
        return Self.firstMark + UInt32(index)
    }

    /// Undoes what stands in. A redirected address stays in the caller's memory, so a program may use it again, also
    /// after it has changed only the host or only the port. The mark then shows what the other part stands for.
    /// - Returns: a nil host if the address is the program's own.
    func original(of destination: AddressAndPort, mark: UInt32) -> (host: NetworkTarget.Host?, port: UInt16) {
        let marked: Int = Int(truncatingIfNeeded: mark &- Self.firstMark)
        let candidates: [Int] = portIndices[destination] ?? []
        let index: Int = candidates.contains(marked) ? marked : candidates.last ?? marked
        var port: UInt16 = destination.port
        if ports.indices.contains(index) {
            let (local, target): Port = ports[index]
            if local.port == port { port = target.port }
            if local.address == destination.address { return (target.host, port) }
        }

        let block: UInt64 = destination.address.low & 0xFFFF_0000
        let number: Int = Int(destination.address.low & 0xFFFF)
        let isStandIn: Bool = destination.address.isIPv4 && (block == Self.answerBlock || block == Self.portBlock)
        return (isStandIn && hosts.indices.contains(number - 1) ? hosts[number - 1] : nil, port)
    }
}
