// SPDX-License-Identifier: MIT
// Implements `--config.check-start` for a server: tests the startup steps that depend on this machine. It writes no
// file, because systemd runs it next to the running server before each reload. Main thread.

import PikoConfig
import PikoCore
import PikoEngine
import PikoRuntime

extension ServerProcess {
    public static func runPreflightChecks(_ configuration: ServerConfiguration) throws {
        if let folder = configuration.stateFolder { try checkStateFolder(folder) }
        if configuration.lacksAgentSecret {
            try AgentSigningSecretFile.checkReadableOrCreatable(in: configuration.stateFolder)
        }
        try checkBinding(configuration.listeningAddresses)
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
    private static func checkBinding(_ sockets: [ListeningAddress]) throws {
        let running = ListeningSockets.ofServers
        let loops = try LoopGroup<EventLoop>(count: 1, name: "check")
        defer { _ = loops.end() }
        let member = loops.members[0]
        member.loop.sync { member.value = member.loop }

        for socket in sockets where running?.contains(socket.address, isUDP: socket.isUDP) != true {
            guard let failure = tryBinding(of: socket, on: member) else { continue }
            if failure.isInUse, running == nil { continue }
            throw ConfigurationError(failure.line)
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
