// SPDX-License-Identifier: MIT
// The commands that serve one service, such as `piko agent http` and `piko agent install http`. Each protocol in
// `kinds` gets both commands. Main thread.

import PikoConfig
import PikoControl
import PikoCore

/// The help texts and flags of the commands for one protocol.
private protocol ProtocolSubcommandDescription {
    static var serviceProtocol: ServiceProtocol { get }
    static var abstract: String { get }
    /// The abstract of the `piko agent install` subcommand.
    static var installAbstract: String { get }
    static var about: String { get }
    static var examples: [CommandHelp.Example] { get }
    static var flags: [ConfigurationKey<ListenerConfiguration>] { get }
}

enum AgentServiceCommands {
    private static var kinds: [any ProtocolSubcommandDescription.Type] {
        [
            HTTPCommandDescription.self, TCPCommandDescription.self, UDPCommandDescription.self,
            TLSCommandDescription.self, NetworkCommandDescription.self,
        ]
    }

    static var commands: [any KeyedCommand.Type] { kinds.map { runCommandType(for: $0) } }
    static var installCommands: [any KeyedCommand.Type] { kinds.map { installCommandType(for: $0) } }

    private static func runCommandType<Kind: ProtocolSubcommandDescription>(for kind: Kind.Type)
        -> any KeyedCommand.Type
    {
        RunSingleListenerCommand<Kind>.self
    }

    private static func installCommandType<Kind: ProtocolSubcommandDescription>(for kind: Kind.Type)
        -> any KeyedCommand.Type
    {
        InstallSingleListenerCommand<Kind>.self
    }
}

private struct RunSingleListenerCommand<Kind: ProtocolSubcommandDescription>: KeyedCommand {
    static var configuration: CommandConfiguration {
        CommandConfiguration(commandName: Kind.serviceProtocol.rawValue, abstract: Kind.abstract)
    }

    func run(_ arguments: [String]) throws {
        let help = CommandHelp(
            usage: "agent \(Kind.serviceProtocol.rawValue) [ENDPOINT] ADDR [flags]", about: Kind.about,
            examples: Kind.examples,
            usual: AgentLine.usualFlags(Kind.serviceProtocol))
        try AgentLine.runOne(Kind.serviceProtocol) { try AgentLine.load(arguments, flags: Kind.flags, help: help) }
    }
}

private struct InstallSingleListenerCommand<Kind: ProtocolSubcommandDescription>: KeyedCommand {
    static var configuration: CommandConfiguration {
        CommandConfiguration(commandName: Kind.serviceProtocol.rawValue, abstract: Kind.installAbstract)
    }

    func run(_ arguments: [String]) throws { try AgentInstall.run(Kind.serviceProtocol, Kind.flags, arguments) }
}

private enum HTTPCommandDescription: ProtocolSubcommandDescription {
    static let serviceProtocol = ServiceProtocol.http
    static let abstract = "Forward HTTP requests to a service."
    static let installAbstract = "For an HTTP service."
    static let about = """
        Forwards the HTTP requests of an endpoint to a service. ADDR is a port, host:port,
        unix:/path or URL. The path of a URL is prepended to request paths. Without ENDPOINT, the
        agent picks a random name, and reuses it in the same working directory.
        """
    static var examples: [CommandHelp.Example] {
        [
            .init("port 3000 of this machine, through a server on this machine", "agent http my-app 3000"),
            .init(
                "the same through a remote server", "agent http my-app 3000 --connect.url https://piko.example.com"),
        ]
    }
    static var flags: [ConfigurationKey<ListenerConfiguration>] { ListenerConfiguration.httpFlags }
}

private enum TCPCommandDescription: ProtocolSubcommandDescription {
    static let serviceProtocol = ServiceProtocol.tcp
    static let abstract = "Forward TCP connections to a service."
    static let installAbstract = "For another TCP service."
    static let about = """
        Forwards the TCP connections of an endpoint to a service. ADDR is a port, host:port or
        unix:/path. Without ENDPOINT, the agent picks a random name, and reuses it in the same
        working directory.
        """
    static var examples: [CommandHelp.Example] {
        [
            .init("a database on this machine", "agent tcp my-db 5432"),
            .init("for its clients, on their machine", "forward 5432 my-db --connect.url https://piko.example.com"),
        ]
    }
    static var flags: [ConfigurationKey<ListenerConfiguration>] { ListenerConfiguration.tcpFlags }
}

private enum UDPCommandDescription: ProtocolSubcommandDescription {
    static let serviceProtocol = ServiceProtocol.udp
    static let abstract = "Forward UDP packets to a service."
    static let installAbstract = "For a UDP service."
    static let about = """
        Forwards the UDP packets of an endpoint to a service. ADDR is a port or host:port. Each
        client gets its own source port. Without ENDPOINT, the agent picks a random name, and reuses
        it in the same working directory.
        """
    static var examples: [CommandHelp.Example] {
        [
            .init("a game server on this machine", "agent udp my-game 19132"),
            .init(
                "for its clients, on their machine",
                "forward udp 19132 my-game --connect.url https://piko.example.com"),
        ]
    }
    static var flags: [ConfigurationKey<ListenerConfiguration>] { ListenerConfiguration.udpFlags }
}

private enum NetworkCommandDescription: ProtocolSubcommandDescription {
    static let serviceProtocol = ServiceProtocol.network
    static let abstract = "Connect clients to the targets of an allow list."
    static let installAbstract = "For the targets of an allow list."
    static let about = """
        Gives clients access to a private network: each client requests a host and port. ADDR is a
        comma-separated allowlist of targets, such as db.corp:5432,*.lan:22,10.2.0.0/24:8000-8099.
        Clients must authenticate with a token or SSO.
        """
    static var examples: [CommandHelp.Example] {
        [
            .init(
                "a database, some brokers and a subnet",
                "agent network acme 'db.corp:5432,*.kafka.corp:9092,10.2.0.0/24:443'"),
            .init("for its clients, on their machine", "forward 5432 acme --to db.corp:5432"),
        ]
    }
    static var flags: [ConfigurationKey<ListenerConfiguration>] { ListenerConfiguration.networkFlags }
}

private enum TLSCommandDescription: ProtocolSubcommandDescription {
    static let serviceProtocol = ServiceProtocol.tls
    static let abstract = "Forward TLS connections without decrypting them (TLS passthrough)."
    static let installAbstract = "For TLS passthrough."
    static let about = """
        TLS passthrough: forwards the TLS connections of an endpoint to a service, which has the
        certificate. The server reads only the host name (SNI). ADDR is a port, host:port or
        unix:/path.
        """
    static var examples: [CommandHelp.Example] {
        [
            .init("a service that terminates TLS", "agent tls vault 8443"),
            .init("the same through a remote server", "agent tls vault 8443 --connect.url https://piko.example.com"),
        ]
    }
    static var flags: [ConfigurationKey<ListenerConfiguration>] { ListenerConfiguration.tlsFlags }
}
