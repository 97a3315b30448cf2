// SPDX-License-Identifier: MIT
// Commands whose flags are defined by PikoCore's tables of keys. ArgumentParser only declares their names, abstracts
// and subcommands. Main thread.

import ArgumentParser
import PikoCore

/// A command that parses its own arguments.
protocol KeyedCommand: ParsableCommand {
    /// - Parameter arguments: everything after the words of the command.
    func run(_ arguments: [String]) throws
}

/// A command that only has subcommands, and shows examples of them in its help.
protocol CommandGroup: ParsableCommand {
    static var examples: [CommandHelp.Example] { get }
}

extension Piko {
    /// Runs the command of a command line. Commands do not go through ArgumentParser, because it first builds a tree of
    /// all commands, which takes milliseconds.
    static func runCommand(_ arguments: [String]) throws {
        let line = try CommandTree.line(arguments)
        do {
            if let command = line.command { return try command.init().run(line.rest) }
            // Without a complete command, the line can only ask for help or the version.
            _ = try groupHelp(line.words).read(line.rest.contains("--version") ? ["--version"] : ["--help"], [])
        } catch CommandExit.help(var page) {
            let commands = command(at: line.words).configuration.subcommands
            page.commands = commands.map { ($0._commandName, $0.configuration.abstract) }
            throw CommandExit.help(page)
        }
    }

    private static func command(at words: [String]) -> any ParsableCommand.Type {
        var command: any ParsableCommand.Type = Piko.self
        for word in words {
            command = command.configuration.subcommands.first { $0._commandName == word } ?? command
        }
        return command
    }

    private static func groupHelp(_ words: [String]) -> CommandHelp {
        let group = command(at: words)
        let about = [group.configuration.abstract, group.configuration.discussion].filter { !$0.isEmpty }
        return CommandHelp(
            usage: (words + ["COMMAND"]).joined(separator: " "), about: about.joined(separator: "\n\n"),
            examples: (group as? any CommandGroup.Type)?.examples ?? [])
    }
}
