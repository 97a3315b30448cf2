// SPDX-License-Identifier: MIT
// `piko server init`: writes the configuration and the secret of a private server. Main thread.

import PikoConfig
import PikoCore
import PikoEngine
import PikoRuntime
import PikoTokens

struct ServerInitCommand: KeyedCommand {
    static let configuration = CommandConfiguration(
        commandName: "init", abstract: "Write the configuration and the secret of a private server.")

    func run(_ arguments: [String]) throws {
        let help = CommandHelp(
            usage: "server init [FOLDER] [flags]",
            about: """
                Writes server.yaml with your flags, and a secret that makes all ports require tokens. It
                overwrites nothing, and uses a secret that is already there. FOLDER is /etc/piko for root, and
                ~/.config/piko for other users.
                """,
            examples: [.init("a server with automatic HTTPS", "server init --domain piko.example.com")],
            usual: ["domain", "cluster.join"])

        var loaded = try ServerRun.read(arguments, ServerConfiguration.keys, help)
        if loaded.rest.count > 1 { throw CommandExit.unexpected(loaded.rest[1]) }
        guard loaded.file.path.isEmpty else { throw CommandExit.failure("--config.path: expected FOLDER instead") }
        let usual = XDGUserFolder.isRoot ? LocalServerLocator.systemFolder : XDGUserFolder.configuration.path
        guard let folder = loaded.rest.first ?? usual, !folder.isEmpty else {
            throw CommandExit.failure("missing argument: FOLDER")
        }

        let setup = ServerInitWriter(folder: folder, defaultFolder: usual, loaded: loaded)
        let secret = GossipSecret(bytes: RandomText.bytes(GossipSecret.size)).text
        loaded.configuration.secretFile = setup.secretFile
        try ServerRun.complete(&loaded) {
            try InstalledService.exists($0) ? SecretFile.read($0) : SecretFileContents(secret)
        }
        try loaded.endIfOnlyChecked()

        do {
            let written = try setup.writeFiles(secret: secret)
            let lines = written + [""] + setup.nextSteps
            throw CommandExit.text(lines.map { UntrustedText.escaped($0, for: .terminal) }.joined(separator: "\n"))
        } catch let error as DurableFile.Failure {
            throw CommandExit.failure("cannot write \(error)")
        }
    }
}

/// Writes the configuration file and the secret of a new server.
private struct ServerInitWriter {
    let secretFile: String
    private let folder: String
    /// Whether other commands find the folder without a flag.
    private let isDefaultFolder: Bool
    private let server: ServerConfiguration
    private let flags: [FlagSetting]

    init(folder: String, defaultFolder usualFolder: String?, loaded: Loaded<ServerConfiguration>) {
        self.folder = Self.absolutePath(folder)
        isDefaultFolder = self.folder == usualFolder
        server = loaded.configuration
        secretFile = server.secretFile.isEmpty ? "\(self.folder)/secret" : Self.absolutePath(server.secretFile)
        flags = loaded.settings.filter { $0.path != "secret_file" && $0.path != "state_dir" }
            .map { $0.isFile ? $0.with($0.texts.map(Self.absolutePath)) : $0 }
    }

    /// Makes a path absolute, because the server may start in another directory.
    private static func absolutePath(_ path: String) -> String {
        let whole = path.hasPrefix("/") ? path : "\(FileSystem.currentFolder ?? "")/\(path)"
        return "/" + whole.split(separator: "/").filter { $0 != "." }.joined(separator: "/")
    }

    private var file: String { "\(folder)/server.yaml" }
    private var isSystemFolder: Bool { folder == LocalServerLocator.systemFolder }
    private var isService: Bool { isSystemFolder && ThisMachine.hasSystemd }

    /// Writes the files, and returns a message about each one.
    func writeFiles(secret: String) throws -> [String] {
        let isNewFolder = !InstalledService.exists(folder)
        guard XDGUserFolder.create(folder) else {
            throw CommandExit.failure("FOLDER: expected a folder that this user can write to, got \"\(folder)\"")
        }
        return try DurableFile.withLock(on: folder) { () throws -> [String] in
            guard !InstalledService.exists(file) else {
                throw CommandExit.failure("\(file) exists already, so nothing was written; edit it, or move it away")
            }
            if isService, XDGUserFolder.isRoot { try InstalledService.addUser() }

            let hasSecret = InstalledService.exists(secretFile)
            if !hasSecret { try DurableFile.write(Array("\(secret)\n".utf8), to: secretFile) }
            try DurableFile.write(Array(configurationText.utf8), to: file)

            // Restrict the owner and mode of the files. That includes a secret that the user has copied into the
            // folder, because it may have any permissions. An existing secret that `secret_file` names is left
            // unchanged.
            var paths = [file]
            if !hasSecret || server.secretFile.isEmpty { paths.append(secretFile) }
            if isNewFolder || isSystemFolder { paths.append(folder) }
            let failed = paths.filter { !InstalledService.restrict($0, isFolder: $0 == folder) }
            return ["wrote \(file)", "\(hasSecret ? "kept" : "wrote") \(secretFile)"]
                + failed.map { "cannot set the owner and mode of \($0): only the server should be able to read it" }
        }
    }

    private var configurationText: String {
        func formatYAML(_ settings: [FlagSetting]) -> String {
            settings.isEmpty ? "" : YAMLNode.mapping(settings).written()
        }
        let usualState = isSystemFolder ? LocalServerLocator.systemStateFolder : "\(folder)/state"
        let state = server.stateDir.isEmpty ? usualState : Self.absolutePath(server.stateDir)
        return """
            # A private piko server. 'piko server --help-all' lists all settings.
            \(formatYAML(flags))
            # Signs all tokens and encrypts gossip. Back it up. All nodes of a cluster need the same file.
            \(formatYAML([FlagSetting("secret_file", secretFile)]))
            # Keeps tenants, revocations and certificates.
            \(formatYAML([FlagSetting("state_dir", state)]))
            # The first rule that matches an endpoint applies. To make a web app public, uncomment its rule.
            access:
              # - {endpoints: [my-app], allow: [everyone]}
              - {endpoints: ["*"], allow: [token]}

            """
    }

    var nextSteps: [String] {
        let piko = isSystemFolder ? "sudo piko" : "piko"
        let flag = " --config.path \(UntrustedText.escaped(file, for: .command))"
        let source = isDefaultFolder ? "" : flag

        var lines: [String] = []
        if !server.cluster.join.isEmpty {
            lines.append("Each node needs a copy of the same secret, and cluster.join. On all but the first node,")
            lines.append("overwrite the secret with that of the first. cp keeps the owner and mode:")
            lines.append(
                "  \(isSystemFolder ? "sudo " : "")cp COPY \(UntrustedText.escaped(secretFile, for: .command))")
            lines.append(
                "Keep the ports \(server.admin.bindAddr.port) (admin) and \(server.cluster.gossipAddress.port) "
                    + "(gossip, TCP and UDP) private: open them only between the nodes.")
        }
        if !server.domain.isEmpty {
            let names = "\(server.domain) and *.\(server.domain)"
            let port = server.proxy.bindAddr.port
            lines.append(
                server.speaksTLS
                    ? "Create DNS records for \(names), and open ports 80 and 443."
                    : "Point \(names) to your load balancer, and its backend to port \(port).")
        }

        return lines + [
            "Start the server:",
            isService ? "  sudo systemctl enable --now piko-server" : "  \(piko) server\(flag)",
            "Create tokens for an agent and for a client:",
            "  \(piko) token agent my-db\(source) > my-db.token",
            "  \(piko) token client my-db --name ann\(source) > ann.token",
            "Check the server:",
            "  \(piko) server status\(source)",
        ]
    }
}
