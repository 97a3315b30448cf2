// SPDX-License-Identifier: MIT
// Well-known database tools that ignore the variables of `piko forward -- COMMAND`. Without an address argument, they
// silently connect to the local database. Pure.

/// A family of tools with the same options for the server's address.
enum DatabaseTool {
    case mysql, redis, mongo
    /// The interactive clients `mysql` and `mariadb`, which read MYSQL_HOST.
    case mysqlClient

    init?(program path: String) {
        switch path.split(separator: "/").last.map(String.init) ?? "" {
        case "mysqladmin", "mysqlanalyze", "mysqlbinlog", "mysqlcheck", "mysqldump", "mysqlimport", "mysqloptimize",
            "mysqlpump", "mysqlrepair", "mysqlshow", "mysqlslap", "mysql_upgrade", "mariadb-admin", "mariadb-analyze",
            "mariadb-binlog", "mariadb-check", "mariadbcheck", "mariadb-dump", "mariadb-import", "mariadb-optimize",
            "mariadb-repair", "mariadb-show", "mariadb-slap", "mariadb-upgrade":
            self = .mysql
        case "mysql", "mariadb":
            self = .mysqlClient
        case "redis-cli", "redis-benchmark", "valkey-cli", "valkey-benchmark", "keydb-cli":
            self = .redis
        case "mongosh", "mongo", "mongodump", "mongoexport", "mongofiles", "mongoimport", "mongorestore", "mongostat",
            "mongotop":
            self = .mongo
        default:
            return nil
        }
    }

    /// The arguments that make the tool connect to the forward.
    var addressArguments: String {
        switch self {
        case .mysql, .mysqlClient: "-h {host} -P {port}"
        case .redis: "-h {host} -p {port}"
        case .mongo: "--host {host} --port {port}"
        }
    }

    /// The port of 127.0.0.1 that the tool dials by default; nil if it uses a Unix socket.
    var defaultPort: UInt16? {
        switch self {
        case .mysql, .mysqlClient: nil
        case .redis: 6379
        case .mongo: 27017
        }
    }

    /// Whether the tool may read its host from a file.
    /// - Parameter userOptions: the text of ~/.my.cnf.
    func mayReadHostFromFile(arguments: [String], userOptions: String?) -> Bool {
        let options = Set(arguments.map { $0.prefix { $0 != "=" } })
        switch self {
        case .redis: return false
        case .mongo: return options.contains("--config")
        case .mysql, .mysqlClient:
            if !options.isDisjoint(with: ["--defaults-file", "--defaults-extra-file", "--login-path"]) { return true }
            guard !options.contains("--no-defaults"), let text = userOptions else { return false }
            return text.split(whereSeparator: \.isNewline).contains { line in
                line.filter { !$0.isWhitespace }.hasPrefix("host=")
            }
        }
    }

    /// What makes the tool connect elsewhere even with the forward's port, and the cure; nil if nothing does.
    /// - Parameter userOptions: the text of ~/.my.cnf.
    func bypass(by arguments: [String], of address: HostPort, userOptions: String?) -> String? {
        switch self {
        case .mongo: return nil
        case .redis:
            // A word that follows neither an option nor the program begins the Redis command at the latest.
            let options = zip([""] + arguments, arguments).prefix { $0.hasPrefix("-") || $1.hasPrefix("-") }.map(\.1)
            if let option = options.first(where: ["-c", "--cluster"].contains) {
                return "\(option) would dial the addresses that the cluster advertises, not the endpoint: "
                    + "remove it, and forward to the node that has the key; or use 'piko forward network'"
            }
            return options.contains("-s") ? localSocket : nil
        case .mysql, .mysqlClient: return bypassOfMySQL(by: arguments, of: address, userOptions: userOptions)
        }
    }

    private var localSocket: String {
        "would use a Unix socket of this machine, not the endpoint: instead of localhost or a socket, "
            + "add the options \(addressArguments)"
    }

    private func bypassOfMySQL(by arguments: [String], of address: HostPort, userOptions: String?) -> String? {
        /// The last value, in the forms `-h x`, `-hx`, `--host x` and `--host=x`.
        func value(_ long: String, _ short: String? = nil) -> String? {
            zip(arguments, arguments.dropFirst() + [""]).compactMap { (word: String, next: String) -> String? in
                if word == long || word == short { return next }
                return ["\(long)=", short].compactMap(\.self).first(where: word.hasPrefix).map {
                    String(word.dropFirst($0.count))
                }
            }.last
        }

        let host: String? = value("--host", "-h")
        let transport: String? = value("--protocol")?.lowercased()
        let isLocal: Bool = host == "localhost" || host == nil && value("--socket", "-S") != nil
        if transport == "socket" || isLocal && transport != "tcp" { return localSocket }

        let readsFile: Bool = !arguments.contains("--no-defaults") && value("--defaults-file") == nil
        let sections: [String] = ["client", "mysql", "client-server", "client-mariadb", "mariadb-client"]
        guard self == .mysqlClient, readsFile, let file = OptionFile(userOptions ?? "", sections: sections),
            host == nil && file.hasHost(otherThan: ["127.0.0.1", address.host].filter { $0 != "localhost" })
                || value("--port", "-P") == nil && file.hasPort(otherThan: address.port)
        else { return nil }
        return "would use the address in ~/.my.cnf, not the endpoint: add the options \(addressArguments)"
    }

    /// Whether an argument is an option for a host or a port, or a URI.
    func isAddressArgument(_ argument: String) -> Bool {
        let option = String(argument.prefix { $0 != "=" })
        switch self {
        case .mysql, .mysqlClient:
            // Here -p is the password.
            return ["--host", "--port"].contains(option) || ["-h", "-P"].contains(String(argument.prefix(2)))
        case .redis:
            return ["-h", "-p", "-u"].contains(argument)
        case .mongo:
            return ["-h", "--host", "--port", "--uri"].contains(option)
                || argument.hasPrefix("mongodb://") || argument.hasPrefix("mongodb+srv://")
                || HostPort(argument.prefix { $0 != "/" }) != nil
        }
    }
}
