// SPDX-License-Identifier: MIT
// Decides where the connections of `piko forward network` go, and answers its DNS queries. Pure.

import PikoCore

struct NetworkRouter {
    enum Route: Equatable {
        case listener(NetworkTarget)
        /// An exception, with the address that the caller has.
        case direct
        /// An exception behind a stand-in, so the forward dials it.
        case excepted(NetworkTarget)
        case nameServer
        case ambiguous(names: [String])
        case invalid
    }

    enum UnixRoute: Equatable {
        case direct
        /// A daemon that would resolve names for the caller. Without it, the C library uses DNS.
        case nameService
        case database
    }

    var standIns: StandInAddresses = StandInAddresses()
    private let names: LocalNames
    private let exceptions: NetworkExceptions
    private var search: SearchList

    init(names: LocalNames, exceptions: NetworkExceptions) {
        self.names = names
        self.exceptions = exceptions
        search = SearchList(domains: names.searchDomains)
    }

    func route(ofTCP destination: AddressAndPort, mark: UInt32) -> Route {
        let isConfigured: Bool = destination.port == 53 && names.nameServers.contains(destination.address)
        if isConfigured || destination.address == StandInAddresses.nameServer { return .nameServer }

        let (standsFor, port): (NetworkTarget.Host?, UInt16) = standIns.original(of: destination, mark: mark)
        switch standsFor.map({ meaning(of: $0) }) ?? names.meaning(of: destination.address) {
        case .ambiguous(let names):
            let isExcepted: Bool =
                exceptions.contains(.address(destination.address), port: port) && !destination.address.isLoopback
                || names.allSatisfy { exceptions.contains(.name($0), port: port) }
            return isExcepted && port == destination.port ? .direct : .ambiguous(names: names)
        case .host(let spellings):
            guard let target = NetworkTarget(host: spellings[0], port: port) else { return .invalid }
            guard spellings.contains(where: { exceptions.contains($0, port: port) }) else { return .listener(target) }
            return standsFor == nil && port == destination.port ? .direct : .excepted(target)
        }
    }

    private func meaning(of host: NetworkTarget.Host) -> LocalNames.Meaning { .host(spellings: [host]) }

    /// No exception applies, because the name server of many machines is on loopback.
    static func isForNameServer(udp destination: AddressAndPort) -> Bool {
        destination.port == 53 || destination.address == StandInAddresses.nameServer
    }

    static func route(ofUnixSocket path: String) -> UnixRoute {
        let services: [String] = ["/nscd/socket", "/io.systemd.Resolve", "/avahi-daemon/socket"]
        if services.contains(where: path.hasSuffix) { return .nameService }

        let name: Substring = path.split(separator: "/").last ?? ""
        let stores: [String] = ["mysql", "mariadb", "mongodb", "redis", "valkey", "memcached"]
        let isStore: Bool = name.contains(".sock") && stores.contains { name.hasPrefix($0) }
        return isStore || name.hasPrefix(".s.PGSQL.") ? .database : .direct
    }

    /// Each name exists: only the agent can tell, when the program connects.
    mutating func answer(to query: DNSQuery, now: Deadline) -> DNSQuery.Answer {
        guard let asked = query.name else { return .noSuchName }
        guard query.asksForIPv4 || query.asksForIPv6 else { return .empty }
        guard let name = search.name(behind: asked, isExact: names.isInCommandLine(asked), now: now),
            case .name? = NetworkTarget(host: name, port: 1)?.host
        else { return .noSuchName }

        guard query.asksForIPv4 else { return .empty }
        if name == "localhost" { return .address(StandInAddresses.localhost) }
        return standIns.answer(for: .name(name)).map { .address($0) } ?? .serverFailure
    }
}
