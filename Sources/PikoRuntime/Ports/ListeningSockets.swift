// SPDX-License-Identifier: MIT
// The ports and Unix sockets on which other processes listen. Blocks; any thread.

import PikoCore
import PikoEngine

package struct ListeningSockets {
    private var sockets: Set<RunningProcess.ListeningSocket>

    package init(of processes: [Int]) {
        sockets = Set(processes.flatMap { RunningProcess(id: $0).listeningSockets ?? [] })
    }

    /// The sockets of all running `piko server` processes of any version; nil if this user may not inspect one of those
    /// processes.
    package static var ofServers: Self? {
        let ownName = RunningProcess.ownName
        var found = Self(of: [])
        for process in RunningProcess.all {
            guard let name = process.name, name == ownName || name.hasPrefix("piko"),
                process.arguments.dropFirst().contains(Array("server".utf8))
            else { continue }
            let sockets = process.listeningSockets
            // The sockets of a process that has just exited are unreadable too, but it has no arguments.
            guard sockets != nil || process.arguments.isEmpty else { return nil }
            found.sockets.formUnion(sockets ?? [])
        }
        return found
    }

    /// Whether a socket has this Unix path, or this port number on any IP address.
    package func contains(_ address: HostPort, isUDP: Bool) -> Bool {
        if address.isSocket { return sockets.contains(.unix(path: address.host)) }
        return sockets.contains(isUDP ? .udp(port: address.port) : .tcp(port: address.port))
    }
}
