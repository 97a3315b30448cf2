// SPDX-License-Identifier: MIT
// The root of the command line: the list of commands and the end of a run. Main thread. Exit codes: 0 for success, 1
// for any error, with one line on standard error.

import CZstd
import PikoControl
import PikoCore
import PikoEngine
import PikoRuntime

@main
struct Piko: CommandGroup {
    static let configuration = CommandConfiguration(
        commandName: "piko",
        abstract: "A self-hosted reverse proxy for services behind NAT and firewalls.",
        discussion: """
            An agent next to the service opens an outbound tunnel to a server. Clients reach
            the service through the server, by the name of its endpoint.
            """,
        subcommands: [
            Server.self, Agent.self, Forward.self, LoginCommand.self, LogoutCommand.self, Token.self, Bench.self,
            Test.self,
            Completion.self,
        ]
    )

    static let examples: [CommandHelp.Example] = [
        .init("start a server", "server"),
        .init("expose port 3000, then try: curl http://my-app.localhost:8000", "agent http my-app 3000"),
        .init("expose a database", "agent tcp my-db 5432"),
        .init("forward local port 4000 to the database", "forward 4000 my-db"),
    ]

    /// What most people want, for a command line without any words.
    private static let start = """
        piko is a self-hosted reverse proxy for services behind NAT and firewalls.

          piko agent http 3000         expose the web app on port 3000 of this machine
          piko agent tcp my-db 5432    expose a database or any other TCP service
          piko forward 5432 my-db      forward a local port to it
          piko server                  start the server that all of them connect to
          piko test cluster            start a test cluster on this machine

        piko --help lists all commands. piko COMMAND --help explains one and its flags.
        """

    static func main() {
        StandardDescriptors.open()
        OwnProcess.prepare()
        CompressionCodec.install(
            create: czstd_create, destroy: czstd_destroy, compress: czstd_compress, decompress: czstd_decompress)
        ThisProcess.exit(run(OwnProcess.arguments))
    }

    /// Runs a command and returns the exit code.
    static func run(_ arguments: [String]) -> Int32 {
        do {
            if arguments.isEmpty { throw CommandExit.text(start) }
            if arguments.first == "complete" { throw CommandExit.text(Candidates.text(Array(arguments.dropFirst()))) }
            try InstalledService.checkUnitIsConfigured(arguments)
            try runCommand(arguments)
            return 0
        } catch {
            return CommandExit.report(error, asJSON: RawArguments.selectsJSONLog(arguments))
        }
    }
}
