// SPDX-License-Identifier: MIT
// Sets up and removes the systemd services whose units come with the packages and the archive. The configuration is
// written to /etc/piko, where only root and the user piko can read it. Every step is printed. Main thread, as root.

import Glibc
import PikoCore

/// A service of this machine: `piko-server`, `piko-agent@NAME` or `piko-forward@NAME`.
struct InstalledService {
    let role: String
    /// nil for the server.
    let name: String?
    /// Whether the service may replace the copied files.
    var writesFiles = false

    private static let directory = "/etc/piko"
    private static let mark = "# Written by piko install. piko uninstall removes this file.\n"

    private var unit: String { name.map { "piko-\(role)@\($0)" } ?? "piko-\(role)" }
    private var base: String { "\(Self.directory)/\(name.map { "\(role)-\($0)" } ?? role)" }
    private var file: String { "\(base).yaml" }
    /// Copies of the files that the configuration names. The service cannot read home directories.
    private var copies: String { "\(base).files" }
    /// The configuration before the last change.
    private var backup: String { "\(file).old" }

    /// The `connect.device_id` with which the agent runs, or ran before `uninstall`.
    var deviceID: String? { InstalledDevice.deviceID(in: access(file, F_OK) == 0 ? file : backup) }

    /// The configuration that the service has now.
    var stored: YAMLNode? {
        guard let text = try? YAMLFile.text(file) else { return nil }
        return try? YAMLNode.read(text)
    }

    /// The listeners that the agent has now.
    var listeners: [YAMLNode] {
        guard case .sequence(let listeners)? = stored?["listeners"]?.content else { return [] }
        return listeners
    }

    /// Writes the configuration and starts the service, now and at each boot. An agent or a forward that exists is
    /// changed.
    /// - Parameters:
    ///   - endpoint: that of an agent, whose tunnel is awaited.
    ///   - make: returns the configuration, with `copy` applied to each setting.
    func install(serving endpoint: String? = nil, _ make: ((FlagSetting) -> FlagSetting) throws -> YAMLNode) throws {
        try checkMachine()
        let previous = try? YAMLFile.text(file)
        // A server that lost a flag could be open to everybody.
        guard access(file, F_OK) != 0 || name != nil && previous?.hasPrefix(Self.mark) == true else {
            throw CommandExit.failure("\(file) exists already; change it, then run 'systemctl restart \(unit)'")
        }
        if getpwnam("piko") == nil {
            let shell = ["--no-create-home", "--home-dir", "/nonexistent", "--shell", "/usr/sbin/nologin"]
            try run(["useradd", "--system", "--user-group"] + shell + ["piko"])
        }
        try run(["install", "-d", "-g", "piko", "-m", "750", Self.directory])
        let device = InstalledDevice(folder: copies)
        var sources: [(from: String, to: String)] = []
        let configuration = try make { setting in
            guard setting.isFile, let path = setting.texts.last, !path.hasPrefix("/etc/") else { return setting }
            let copy = "\(copies)/\(setting.path)"
            sources += copy == device.tokenFile ? device.copies(of: path) : [(from: path, to: copy)]
            return setting.with([copy])
        }
        if !sources.isEmpty { try run(["install", "-d", "-g", "piko", "-m", writesFiles ? "770" : "750", copies]) }
        for (from, to) in sources { try run(["install", "-g", "piko", "-m", "640", from, to]) }
        let text = Self.mark + configuration.written()
        if text != previous {
            if previous != nil { try run(["cp", "-p", file, backup]) }
            try write(text)
        }
        try run(["systemctl", "enable", unit])
        let start = ServiceStart(unit)
        if let endpoint { try start.runAgent(serving: endpoint) } else { try start.run() }
        print("\(unit) runs now and after each boot. Its log: journalctl -u \(unit) -f")
    }

    /// Stops the service and removes what `install` has written.
    /// - Parameter purge: whether the identity of a device goes, too.
    func uninstall(purge: Bool = false) throws {
        try checkMachine()
        let device = InstalledDevice(folder: copies)
        let text = try? YAMLFile.text(file)
        guard text != nil || purge && (deviceID != nil || !device.identity.isEmpty) else {
            throw CommandExit.failure("\(file) does not exist")
        }
        try run(["systemctl", "disable", "--now", unit])
        if let text, !text.hasPrefix(Self.mark) { return print("kept \(file), which 'install' did not write") }
        var kept = purge ? [] : device.identity
        var removed = kept.isEmpty ? [copies] : device.files.filter { !kept.contains($0) }
        if !purge, deviceID != nil {
            try run(["mv", file, backup])
            kept.append(backup)
        } else {
            removed += [file, backup]
        }
        try run(["rm", "-rf", "--"] + removed)
        guard let name, !kept.isEmpty else { return }
        print("kept the identity of this device, so that 'install' restores its name: \(kept.joined(separator: ", "))")
        print("to delete it: piko agent uninstall \(name) --purge")
    }

    private func checkMachine() throws {
        if let name, name.contains(where: { "~@/".contains($0) }) {
            throw CommandExit.failure("ENDPOINT: expected no ~, @ or / for a service, got \"\(name)\"")
        }
        if geteuid() != 0 { throw CommandExit.failure("only root can change services; use sudo") }
        if access("/run/systemd/system", F_OK) != 0 { throw CommandExit.failure("this machine does not run systemd") }
        if SystemCommand.output(["systemctl", "cat", unit]) == nil {
            throw CommandExit.failure(
                "systemd does not know \(unit); install the package, or unpack the archive into /usr/local")
        }
    }

    /// Replaces the configuration in one step, so that a power failure leaves the old one or the new one.
    private func write(_ text: String) throws {
        let new = "\(file).new"
        unlink(new)
        let descriptor = open(new, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else {
            throw CommandExit.failure("cannot write \(file): \(String(cString: strerror(errno)))")
        }
        defer { close(descriptor) }
        var text = text
        let isWritten = text.withUTF8 { Glibc.write(descriptor, $0.baseAddress, $0.count) == $0.count }
        guard isWritten, let group = getgrnam("piko"), fchown(descriptor, 0, group.pointee.gr_gid) == 0,
            fchmod(descriptor, 0o640) == 0, fsync(descriptor) == 0, rename(new, file) == 0
        else {
            unlink(new)
            throw CommandExit.failure("cannot write \(file)")
        }
        print("wrote \(file)")
    }

    private func run(_ words: [String]) throws { try SystemCommand.run(words) }
}

extension YAMLNode {
    /// A mapping with the settings at their paths.
    static func mapping(_ settings: [FlagSetting]) -> YAMLNode {
        tree(settings.map { ($0.path.split(separator: ".")[...], $0.node) })
    }

    private static func tree(_ leaves: [(path: ArraySlice<Substring>, node: YAMLNode)]) -> YAMLNode {
        var pairs: [(key: YAMLNode, value: YAMLNode)] = []
        for (path, node) in leaves {
            let name = path.first.map(String.init) ?? ""
            if pairs.contains(where: { $0.key.text == name }) { continue }
            let below = leaves.filter { $0.path.first.map(String.init) == name }.map { ($0.path.dropFirst(), $0.node) }
            pairs.append((.text(name), path.count == 1 ? node : tree(below)))
        }
        return YAMLNode(content: .mapping(pairs))
    }

    /// The mapping with one more key.
    func adding(_ key: String, _ value: YAMLNode) -> YAMLNode {
        guard case .mapping(let pairs) = content else { return self }
        return YAMLNode(content: .mapping(pairs + [(.text(key), value)]))
    }
}

extension FlagSetting {
    fileprivate var node: YAMLNode {
        if isList { return YAMLNode(content: .sequence(texts.map { YAMLNode(content: .scalar($0, isQuoted: true)) })) }
        let text = texts.last ?? ""
        return YAMLNode(content: .scalar(text, isQuoted: !isBoolean && Int(text) == nil))
    }
}
