// SPDX-License-Identifier: MIT
// The COMMAND of `piko forward ENDPOINT -- COMMAND`, and how it learns the local address. A plain value.

/// A client program that runs as long as its forward.
public struct ForwardChildCommand: Equatable, Sendable {
    /// The program and its arguments; not empty. Bytes, because file names need not be UTF-8.
    public let words: [[UInt8]]

    public init?(_ words: [[UInt8]]) {
        guard !words.isEmpty else { return nil }
        self.words = words
    }

    public var name: String { String(decoding: words[0], as: UTF8.self) }

    /// Whether an argument gives the program the port.
    private var hasPlaceholder: Bool { CommandTemplate(words: words).contains(placeholder: "port") }

    /// Throws if the command is a well-known database tool that would connect to the local database instead of the
    /// forward. The error omits the arguments, because one may be a password.
    /// - Parameter address: where the forward listens, as configured.
    /// - Parameter variable: returns an environment variable.
    /// - Parameter file: returns the text of a file.
    /// - Returns: a warning, if it depends on a file where the tool connects.
    public func checkDoesNotBypassForward(
        at address: HostPort, variable: (String) -> String?, file: (_ path: String) -> String?
    ) throws(ConfigurationError) -> String? {
        let arguments = words.dropFirst().map { String(decoding: $0, as: UTF8.self) }
        let tool: DatabaseTool? = DatabaseTool(program: name)
        if tool == nil || tool == .postgres || tool == .psql {
            try checkPostgresService(arguments: arguments, at: address, variable: variable, file: file)
        }
        guard let tool else { return nil }

        let options: String? = variable("HOME").flatMap { file("\($0)/.my.cnf") }
        if let bypass = tool.bypass(by: arguments, of: address, userOptions: options) {
            throw ConfigurationError("\(name) \(bypass)")
        }
        if hasPlaceholder { return nil }

        // The tool needs the forward's port: from an argument, else from a variable, else as its default.
        let addresses: [String] = tool.addresses(in: arguments)
        let ports: [UInt16] = addresses.compactMap(DatabaseTool.port)
        if ports.contains(address.port) { return nil }
        if let port = ports.last {
            throw ConfigurationError(
                "\(name) would use port \(port), not the forward's: instead, add the options \(tool.addressArguments)")
        }

        let isDefaultHost: Bool = HostClassifier.isWildcardOrLocalhost(address.host) && address.host != "::1"
        switch tool {
        case .postgres, .psql, .mysqlClient: return nil
        case .mysql: if !addresses.isEmpty { return nil }
        case .redis, .redisBenchmark, .mongo:
            if address.port == tool.defaultPort, isDefaultHost || !addresses.isEmpty { return nil }
        }

        // No file can know a port that the forward has yet to choose.
        if address.port != 0, tool.mayReadHostFromFile(arguments: arguments, userOptions: options) {
            return "\(name) bypasses the forward unless its option file has the forward's address: "
                + "to be sure, add the options \(tool.addressArguments)"
        }

        throw ConfigurationError(
            "\(name) would use the database of this machine, not the endpoint: add the options \(tool.addressArguments)"
        )
    }

    /// libpq prefers the address of a service to PGHOST and PGPORT. Any program may use libpq.
    private func checkPostgresService(
        arguments: [String], at address: HostPort, variable: (String) -> String?, file: (_ path: String) -> String?
    ) throws(ConfigurationError) {
        let isTool: Bool = name.split(separator: "/").last.map { $0 == "psql" || $0.hasPrefix("pg") } ?? false
        let tool: DatabaseTool = DatabaseTool(program: name) ?? .postgres
        let strings: [String] = isTool ? tool.connectionStrings(in: arguments) : []
        let named: String? = DatabaseTool.values(ofSetting: "service", in: strings).last
        guard let service = named ?? variable("PGSERVICE"), !service.isEmpty else { return }

        // A service that the user's file lacks is in the system's, whose path only libpq knows.
        let path: String? = variable("PGSERVICEFILE") ?? variable("HOME").map { "\($0)/.pg_service.conf" }
        let options: OptionFile? = OptionFile(path.flatMap(file) ?? "", sections: [service])
        func mentions(_ texts: [String]) -> Bool { arguments.contains { word in texts.contains { word.contains($0) } } }

        let hosts: [String] = ["127.0.0.1", "localhost"] + (address.host.isEmpty ? [] : [address.host])
        let ports: [String] = ["PIKO_PORT", "PGPORT"] + (address.port == 0 ? [] : [String(address.port)])
        let hasHost: Bool =
            CommandTemplate(words: words).contains(placeholder: "host") || mentions(hosts + ["PIKO_HOST", "PGHOST"])
            || options?.hasHost(otherThan: hosts) == false
        let hasPort: Bool = hasPlaceholder || mentions(ports) || options?.hasPort(otherThan: address.port) == false
        if hasHost, hasPort { return }

        throw ConfigurationError(
            "\(name) would use the address of the PostgreSQL service \"\(ShownText.value(service))\", "
                + "not the endpoint: \(named == nil ? "unset PGSERVICE, or " : "")add the options -h {host} -p {port}")
    }

    /// The words with `{host}` and `{port}` replaced.
    public func expandedArguments(for address: HostPort) -> [[UInt8]] {
        CommandTemplate(words: words).expanded(for: address)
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
