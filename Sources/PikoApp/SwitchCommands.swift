// SPDX-License-Identifier: MIT
// `piko agent enable` and `piko agent disable`: write the switch file of each configuration that has the endpoint, and
// wait until the running agents have applied it. Main thread.

import ArgumentParser
import FoundationEssentials
import Glibc
import PikoAgent
import PikoControl
import PikoCore

struct AgentDisable: KeyedCommand {
    static let configuration = CommandConfiguration(
        commandName: "disable", abstract: "Close a listener's connections, and refuse new ones.")

    func run(_ arguments: [String]) throws {
        let help = CommandHelp(
            usage: "agent disable ENDPOINT [flags]",
            about: """
                Disables the agent's listeners for ENDPOINT and for path routes such as ENDPOINT/api: closes
                open connections and refuses new ones. They stay disabled after a restart. The setting is
                saved in a file named after the configuration file, such as agent.yaml.switch. Use sudo for
                an installed agent.
                """)
        var flags = SwitchFlags()
        let endpoint = try help.read(arguments, SwitchFlags.disableKeys, into: &flags, ["ENDPOINT"])[0]
        try SwitchChange(endpoint, flags, .disabled).run()
    }
}

struct AgentEnable: KeyedCommand {
    static let configuration = CommandConfiguration(commandName: "enable", abstract: "Enable a disabled listener.")

    func run(_ arguments: [String]) throws {
        let help = CommandHelp(
            usage: "agent enable ENDPOINT [flags]",
            about: """
                Enables a listener, and overrides its key 'enabled'. The setting is saved in a file named after
                the configuration file, such as agent.yaml.switch. Use sudo for an installed agent.
                """)
        var flags = SwitchFlags()
        let endpoint = try help.read(arguments, SwitchFlags.enableKeys, into: &flags, ["ENDPOINT"])[0]
        guard flags.window > .zero else { return try SwitchChange(endpoint, flags, .enabled).run() }
        let now = MachineTime.now
        if now.bootID.isEmpty { throw CommandExit.failure("--for: cannot read /proc/sys/kernel/random/boot_id") }
        try SwitchChange(endpoint, flags, .until(now.adding(TimeAmount(flags.window)))).run()
    }
}

private struct SwitchChange {
    private static let installed = "/etc/piko"
    /// How long running agents are awaited.
    private static let timeout: TimeAmount = .seconds(10)

    private let endpoint: String
    private let given: SwitchFile?
    private let setting: ListenerSwitches.Setting

    private struct Plan {
        /// The configured endpoints to set in each file.
        var files: [SwitchFile: Set<String>] = [:]
        var awaited: [(process: Int, report: String)] = []
        /// One failure does not stop the others from being disabled.
        var failures: [String] = []
    }

    init(_ endpoint: String, _ flags: SwitchFlags, _ setting: ListenerSwitches.Setting) {
        self.endpoint = endpoint
        given = flags.path.isEmpty ? nil : SwitchFile(beside: flags.path)
        self.setting = setting
    }

    func run() throws {
        var plan = Plan()
        for file in given.map({ [$0] }) ?? Self.installedFiles {
            let endpoints = Self.endpoints(in: file).filter(matches)
            if !endpoints.isEmpty { plan.files[file] = Set(endpoints) }
        }
        let agents = SwitchReport.agents()
        for case (let process, let report?) in agents { add(process, report, to: &plan) }
        for case (let process, nil) in agents where plan.files.keys.contains(where: { Self.uses(process, $0) }) {
            plan.failures.append("the agent with process id \(process) is too old for this command: restart it")
        }
        if plan.files.isEmpty, plan.failures.isEmpty { throw CommandExit.failure(missing) }
        var written: [String] = []
        for (file, endpoints) in plan.files.sorted(by: { $0.key.path < $1.key.path }) {
            do throws(SwitchFile.Failure) {
                try file.set(endpoints, to: setting)
                written += endpoints.sorted().map { "\($0) is \(state) in \(file.path)" }
            } catch {
                plan.failures.append(error.description)
            }
        }
        if plan.failures.isEmpty { plan.failures = awaitAgents(plan.awaited) }
        for line in written { print(UntrustedText.escaped(line, for: .terminal)) }
        if !plan.failures.isEmpty { throw CommandExit.failure(plan.failures.joined(separator: "; ")) }
        let processes = plan.awaited.map { String($0.process) }.joined(separator: ", ")
        print(processes.isEmpty ? "no agent of this user runs with it now" : "applied by process \(processes)")
    }

    private var state: String {
        switch setting {
        case .disabled: "disabled"
        case .enabled: "enabled"
        case .until(let end): "enabled until \(end.text)"
        }
    }

    /// Disabling an endpoint includes its path routes. Enabling is exact.
    private func matches(_ name: String) -> Bool {
        name == endpoint || setting == .disabled && name.hasPrefix("\(endpoint)/")
    }

    private func listeners(of content: SwitchReport.Content) -> [SwitchReport.Listener] {
        content.listeners.filter { matches($0.configured) || matches($0.endpoint) }
    }

    private func add(_ process: Int, _ report: String, to plan: inout Plan) {
        guard let content = SwitchReport.read(report) else { return }
        let endpoints = listeners(of: content).map(\.configured)
        guard !endpoints.isEmpty else { return }
        let (root, agent) = ("/proc/\(process)/root", "the agent with process id \(process)")
        if let given, !Self.isSame(given.configuration, root + content.configuration) { return }
        guard !content.configuration.isEmpty else {
            return plan.failures.append("\(agent) has no configuration file, so it has no switch: stop it instead")
        }
        let own = SwitchFile(beside: content.configuration)
        guard let file = Self.isSame(own.folder, root + own.folder) ? own : given else {
            return plan.failures.append("\(agent) runs in a container: run this there, or set 'enabled' in its file")
        }
        plan.files[file, default: []].formUnion(endpoints)
        plan.awaited.append((process, report))
    }

    /// Returns a failure for each agent that has not applied the setting in time.
    private func awaitAgents(_ agents: [(process: Int, report: String)]) -> [String] {
        let deadline = MachineTime.now.uptime + Self.timeout
        var late = agents
        while !late.isEmpty, MachineTime.now.uptime < deadline {
            usleep(20_000)
            var isEnabled = setting != .disabled
            if case .until(let end) = setting { isEnabled = MachineTime.now.isBefore(end) }
            late.removeAll { agent in
                guard let content = SwitchReport.read(agent.report) else { return true }
                return listeners(of: content).allSatisfy { $0.isEnabled == isEnabled }
            }
        }
        return late.map { "the agent with process id \($0.process) has not applied it: see its log" }
    }

    private var missing: String {
        let name = ShownText.value(endpoint)
        if let given {
            let isReadable = access(given.configuration, R_OK) == 0
            return isReadable ? "\(given.configuration) has no listener \(name)" : "cannot read \(given.configuration)"
        }
        return "no running or installed agent has the listener \(name); "
            + (geteuid() == 0 ? "name its file with --config.path" : "use sudo, or name its file with --config.path")
    }

    private static var installedFiles: [SwitchFile] {
        let names = (try? FileManager.default.contentsOfDirectory(atPath: installed)) ?? []
        return names.filter { $0.hasPrefix("agent-") && $0.hasSuffix(".yaml") }
            .map { SwitchFile(beside: "\(installed)/\($0)") }
    }

    private static func endpoints(in file: SwitchFile) -> [String] {
        guard let text = try? YAMLFile.text(file.configuration), let node = try? YAMLNode.read(text),
            case .sequence(let listeners)? = node["listeners"]?.content
        else { return [] }
        return listeners.compactMap { $0["endpoint_id"]?.text }
    }

    /// Whether the command line of a process names the configuration.
    private static func uses(_ process: Int, _ file: SwitchFile) -> Bool {
        let line = String(decoding: (try? InputFile.read("/proc/\(process)/cmdline")) ?? [], as: UTF8.self)
        return line.split { $0 == "\0" || $0 == "=" }.contains {
            isSame(file.configuration, "/proc/\(process)/\($0.hasPrefix("/") ? "root" : "cwd/")\($0)")
        }
    }

    private static func isSame(_ one: String, _ other: String) -> Bool {
        var (first, second) = (stat(), stat())
        return stat(one, &first) == 0 && stat(other, &second) == 0 && first.st_dev == second.st_dev
            && first.st_ino == second.st_ino
    }
}
