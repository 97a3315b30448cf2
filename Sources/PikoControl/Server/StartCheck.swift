// SPDX-License-Identifier: MIT
// Implements `--config.check-start` for a server: tests the startup steps that depend on this machine. It writes no
// file, because systemd runs it next to the running server before each reload. Main thread.

import PikoConfig
import PikoCore
import PikoEngine
import PikoRuntime

extension ServerProcess {
    public static func runPreflightChecks(_ configuration: ServerConfiguration, log: Log) throws {
        if let folder = configuration.stateFolder { try checkStateFolder(folder) }
        if configuration.lacksAgentSecret {
            try AgentSigningSecretFile.checkReadableOrCreatable(in: configuration.stateFolder)
        }
        try checkBinding(configuration.listeningAddresses, log: log)
    }

    private static func checkStateFolder(_ path: String) throws(ConfigurationError) {
        let parent = (path.hasPrefix("/") ? "/" : "./") + path.split(separator: "/").dropLast().joined(separator: "/")
        // Only whether the folder can be listed matters here.
        let error =
            FileSystem.exists(path)
            ? EngineError.thrown { () throws(EngineError) in _ = try FileSystem.listNames(in: path) }
            : FileSystem.accessError(parent, for: .write)
        if let error {
            throw ConfigurationError(
                "state_dir: expected a readable folder, got \"\(ShownText.value(path))\"; "
                    + FileSystem.describe(error, reading: path))
        }
    }

    /// Checks that the ports can be bound. Ports of a running server count as free, because the configuration is
    /// usually checked for a reload of that server.
    private static func checkBinding(_ sockets: [ListeningAddress], log: Log) throws {
        let (running, hidden) = ListeningSockets.ofServers
        lazy var visible: ListeningSockets = ListeningSockets(of: RunningProcess.all.map(\.id))
        let loops = try LoopGroup<EventLoop>(count: 1, name: "check")
        defer { _ = loops.end() }
        let member = loops.members[0]
        member.loop.sync { member.value = member.loop }

        for socket in sockets where !running.contains(socket.address, isUDP: socket.isUDP) {
            guard let failure = tryBinding(of: socket, on: member) else { continue }
            // Another user's server may have the port, unless a process of this user has it.
            guard failure.isInUse, let server = hidden.first, !visible.contains(socket.address, isUDP: socket.isUDP)
            else { throw ConfigurationError(failure.line) }
            log.warn("port not checked") {
                $0.add("key", socket.key)
                $0.add("addr", socket.address.description)
                $0.add("protocol", socket.isUDP ? "udp" : "tcp")
                $0.add("hint", "the port is in use, perhaps by the server with process id \(server): check as its user")
            }
        }
    }

    private static func tryBinding(of socket: ListeningAddress, on member: LoopBound<EventLoop>) -> BindFailure? {
        do throws(BindFailure) {
            if socket.isUDP {
                try Binding.listenOnce(at: socket.address, key: socket.key, on: member) {
                    loop, address throws(EngineError) in try Datagram.bind(at: address, on: loop) { _, _ in }.close()
                }
            } else {
                _ = try Binding.resolve(socket.address, key: socket.key, on: member.loop)
            }
            return nil
        } catch {
            return error
        }
    }
}
