// SPDX-License-Identifier: MIT
// What this machine's files and the command line say about names: /etc/resolv.conf and /etc/hosts. Pure.

import PikoCore

struct LocalNames {
    /// The host that a program means by an address.
    enum Meaning: Equatable {
        /// The first spelling travels. Each of them matches `--except`.
        case host(spellings: [NetworkTarget.Host])
        /// /etc/hosts has the address for several hosts.
        case ambiguous(names: [String])
    }

    private(set) var nameServers: [NumericAddress] = []
    private(set) var searchDomains: [String] = []
    private var names: [NumericAddress: [String]] = [:]
    /// Whatever looks like a host in the command line.
    private let mentioned: Set<String>

    init(resolverFile: String, hostsFile: String, hostName: String, commandLine: String) {
        let words: [Substring] = commandLine.lowercased().split { !$0.isLetter && !$0.isNumber && !"-._".contains($0) }
        mentioned = Set(words.map { $0.split(separator: ".").joined(separator: ".") })

        // The defaults are those of resolv.conf(5).
        searchDomains = [String(hostName.drop { $0 != "." })]
        for fields in Self.lines(of: resolverFile) {
            if fields[0] == "nameserver", let server = NumericAddress(ignoringZone: fields[1]) {
                nameServers.append(server)
            }
            if fields[0] == "search" || fields[0] == "domain" { searchDomains = Array(fields.dropFirst()) }
        }
        if nameServers.isEmpty { nameServers = [StandInAddresses.localhost] }

        for fields in Self.lines(of: hostsFile) {
            guard let address = NumericAddress(ignoringZone: fields[0]) else { continue }
            for field in fields.dropFirst() {
                if case .name(let name)? = NetworkTarget(host: field, port: 1)?.host {
                    names[address, default: []].append(name)
                }
            }
        }
    }

    /// The lines with at least two fields, without comments.
    private static func lines(of text: String) -> [[String]] {
        text.utf8.split(separator: UInt8(ascii: "\n")).map { line in
            line.prefix { $0 != UInt8(ascii: "#") }.split { $0 <= 0x20 }.map { String(decoding: $0, as: UTF8.self) }
        }.filter { $0.count > 1 }
    }

    func isInCommandLine(_ host: String) -> Bool { mentioned.contains(host) }

    /// A resolver sends no query for a name in /etc/hosts, so only the address shows which name it was.
    func meaning(of address: NumericAddress) -> Meaning {
        let literal: NetworkTarget.Host = .address(address)
        let localhost: NetworkTarget.Host = .name("localhost")
        let isLiteral: Bool = isInCommandLine(address.description)
        var all: [String] = names[address] ?? []

        // These addresses have names on every machine, and mean localhost unless the command line has another one.
        if address.isLocalhost {
            all.removeAll { !$0.contains(".") || $0.hasPrefix("localhost") }
            guard all.contains(where: isInCommandLine) else {
                let prefersLiteral: Bool = isLiteral && address.isLoopback && !isInCommandLine("localhost")
                let usual: NetworkTarget.Host = .address(StandInAddresses.localhost)
                return .host(spellings: prefersLiteral ? [literal, localhost] : [localhost, literal, usual])
            }
        } else if all.isEmpty || isLiteral && !all.contains(where: isInCommandLine) {
            return .host(spellings: address.isLoopback ? [literal, localhost] : [literal])
        }

        // `db` beside `db.corp` is the same host.
        let longest: String = all.max { $0.count < $1.count } ?? ""
        guard all.allSatisfy({ $0 == longest || longest.hasPrefix("\($0).") }) else {
            return .ambiguous(names: Array(all.prefix(5)))
        }
        let name: String = isInCommandLine(longest) ? longest : all.first(where: isInCommandLine) ?? longest
        return .host(spellings: ([name] + all).map { .name($0) } + (address.isLocalhost ? [] : [literal]))
    }
}

extension NumericAddress {
    /// 127.0.0.1 and ::1, and the unspecified addresses, which `connect` takes for them.
    fileprivate var isLocalhost: Bool {
        self == StandInAddresses.localhost || high == 0 && low <= 1 || isIPv4 && low & 0xFFFF_FFFF == 0
    }
}
