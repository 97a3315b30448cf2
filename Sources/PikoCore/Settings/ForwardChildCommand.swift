// SPDX-License-Identifier: MIT
// The COMMAND of `piko forward ENDPOINT -- COMMAND`, and how it learns the local address. A plain value.

/// A client program that runs as long as its forward.
public struct ForwardChildCommand: Equatable, Sendable {
    /// The program and its arguments; not empty. Bytes, because file names need not be UTF-8.
    public let words: [[UInt8]]
    /// Whether it fails unless it connects. False if the user has named a port, even the port 0.
    public var mustConnect: Bool = false
    /// What a failure says first, if the command line may have meant something else.
    public var possibleSlip: String?
    private var serviceName: String = ""
    /// nil for a PostgreSQL service of the system's file, whose path only libpq knows.
    private var service: OptionFile?

    /// - Parameter variable: returns an environment variable.
    /// - Parameter file: returns the text of a file.
    public init?(
        _ words: [[UInt8]], variable: (String) -> String? = { _ in nil }, file: (String) -> String? = { _ in nil }
    ) {
        guard !words.isEmpty else { return nil }
        self.words = words

        guard [nil, .postgres, .psql].contains(tool) else { return }
        serviceName = tool?.libpqValues(of: "service", in: arguments).last ?? variable("PGSERVICE") ?? ""
        let path: String? = variable("PGSERVICEFILE") ?? variable("HOME").map { "\($0)/.pg_service.conf" }
        if !serviceName.isEmpty { service = OptionFile(path.flatMap(file) ?? "", section: serviceName) }
    }

    public var name: String { String(decoding: words[0], as: UTF8.self) }

    private var program: String { name.split(separator: "/").last.map(String.init) ?? "" }
    private var arguments: [String] { words.dropFirst().map { String(decoding: $0, as: UTF8.self) } }
    private var tool: DatabaseTool? { DatabaseTool(program: program) }
    public var isDatabaseClient: Bool { tool != nil && needsServer }

    /// Whether an argument gives the program the port.
    private var hasPlaceholder: Bool { CommandTemplate(words: words).contains(placeholder: "port") }

    /// False if the command is known to use no server, as with `--version`.
    public var needsServer: Bool {
        let options: [String] = Array(arguments.prefix { $0 != "--" })
        let informing: [String] = ["--version", "--help"]
        guard let tool else { return program != "pg_config" && !informing.contains(arguments.last ?? "") }
        // A later word may belong to the Redis command.
        if tool == .redis || tool == .redisBenchmark { return !(informing + ["-v"]).contains(options.first ?? "") }

        let names: Set<String> = Set(options.map { word in String(word.prefix { $0 != "=" }) })
        guard names.isDisjoint(with: informing + ["-V", "-?", "--print-defaults"]) else { return false }
        guard program == "pg_restore" else { return true }

        // Without a database, it writes a script.
        return options.contains { word in
            let option: Character? = word.dropFirst().first { !"1aBcCeORsvwWx".contains($0) }
            return word.hasPrefix("--db") || word.hasPrefix("-") && option == "d"
        }
    }

    /// Throws if the command would connect elsewhere than to the forward. The error omits the arguments, because one
    /// may be a password.
    /// - Parameter address: where the forward listens, as configured.
    public func checkDoesNotBypassForward(at address: HostPort) throws(ConfigurationError) {
        let byArguments: String? = tool?.bypass(by: arguments, of: address, hasPlaceholder: hasPlaceholder)
        guard needsServer, let bypass = byArguments ?? bypassByPostgresService(of: address) else { return }
        let slip: String = possibleSlip.map { "\($0). Otherwise, " } ?? ""
        throw ConfigurationError("\(slip)\(name) \(bypass)")
    }

    /// libpq prefers the address of a service to PGHOST and PGPORT. Any program may use libpq.
    private func bypassByPostgresService(of address: HostPort) -> String? {
        func mentions(_ texts: [String]) -> Bool { arguments.contains { word in texts.contains { word.contains($0) } } }

        let isUnset: Bool = mentions(["unset PGSERVICE"]) || program == "env" && arguments.contains("PGSERVICE")
        guard !serviceName.isEmpty, !isUnset else { return nil }

        let hosts: [String] = ["127.0.0.1", "localhost"] + (address.host.isEmpty ? [] : [address.host])
        let subject = "the address of the PostgreSQL service \"\(ShownText.value(serviceName))\", not the endpoint"
        guard tool == nil else {
            // `hostaddr` outranks even `-h`.
            guard let other = service?.values["hostaddr"], !hosts.contains(other) else { return nil }
            return mentions(["hostaddr"]) ? nil : "would use \(subject): add hostaddr={host} to its connection string"
        }

        let ports: [String] = ["PIKO_PORT", "PGPORT"] + (address.port == 0 ? [] : [String(address.port)])
        let hasHost: Bool =
            CommandTemplate(words: words).contains(placeholder: "host") || mentions(hosts + ["PIKO_HOST", "PGHOST"])
            || service?.hasHost(otherThan: hosts) == false
        let hasPort: Bool = hasPlaceholder || mentions(ports) || service?.hasPort(otherThan: address.port) == false
        return hasHost && hasPort ? nil : "could use \(subject): unset PGSERVICE, or pass {host} and {port}"
    }

    /// The words with `{host}` and `{port}` replaced. A well-known database tool also gets the address as options.
    public func expandedArguments(for address: HostPort) -> [[UInt8]] {
        var expanded: [[UInt8]] = CommandTemplate(words: words).expanded(for: address)
        guard needsServer, let tool else { return expanded }

        let host: String? = service.flatMap { $0.values["hostaddr"] ?? $0.values["host"] }
        for (index, options) in tool.options(for: address, among: arguments, service: host).reversed() {
            expanded.insert(contentsOf: options.map { Array($0.utf8) }, at: index + 1)
        }
        return expanded
    }

    /// The environment variables that point client programs to the address.
    /// - Parameter isSet: whether the environment has a variable.
    public static func environment(for address: HostPort, isSet: (String) -> Bool) -> [String: String] {
        let host = address.host
        let port = String(address.port)
        var variables = [
            "PGHOST": host, "PGPORT": port, "MYSQL_HOST": host, "MYSQL_TCP_PORT": port, "PIKO_HOST": host,
            "PIKO_PORT": port,
        ]
        // libpq prefers PGHOSTADDR to PGHOST, so an inherited value would bypass the forward.
        if isSet("PGHOSTADDR") { variables["PGHOSTADDR"] = host }
        return variables
    }

    /// The host at which the command reaches a port. It is numeric, because MySQL takes `localhost` for a Unix socket.
    /// - Parameter bound: the numeric hosts that the port listens on.
    public static func hostToDial(amongBound bound: [String]) -> String {
        let hasLoopback = bound.contains { $0 == "127.0.0.1" || HostClassifier.isWildcard($0) }
        return hasLoopback ? "127.0.0.1" : bound.first ?? "127.0.0.1"
    }
}
