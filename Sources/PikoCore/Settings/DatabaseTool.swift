// SPDX-License-Identifier: MIT
// Well-known database tools that ignore the variables of `piko forward -- COMMAND`. Without an address argument, they
// silently connect to the local database. Pure.

/// A family of tools with the same options for the server's address.
enum DatabaseTool {
    case mysql, redis, mongo

    /// The interactive clients `mysql` and `mariadb` are not listed: they read MYSQL_HOST.
    init?(program path: String) {
        switch path.split(separator: "/").last.map(String.init) ?? "" {
        case "mysqladmin", "mysqlanalyze", "mysqlbinlog", "mysqlcheck", "mysqldump", "mysqlimport", "mysqloptimize",
            "mysqlpump", "mysqlrepair", "mysqlshow", "mysqlslap", "mysql_upgrade", "mariadb-admin", "mariadb-analyze",
            "mariadb-binlog", "mariadb-check", "mariadbcheck", "mariadb-dump", "mariadb-import", "mariadb-optimize",
            "mariadb-repair", "mariadb-show", "mariadb-slap", "mariadb-upgrade":
            self = .mysql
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
        case .mysql: "-h {host} -P {port}"
        case .redis: "-h {host} -p {port}"
        case .mongo: "--host {host} --port {port}"
        }
    }

    /// The port of 127.0.0.1 that the tool dials by default; nil if it uses a Unix socket.
    var defaultPort: UInt16? {
        switch self {
        case .mysql: nil
        case .redis: 6379
        case .mongo: 27017
        }
    }

    /// Whether the tool may read its host from a file.
    /// - Parameter userOptions: returns the text of ~/.my.cnf.
    func mayReadHostFromFile(arguments: [String], userOptions: () -> String?) -> Bool {
        let options = Set(arguments.map { $0.prefix { $0 != "=" } })
        switch self {
        case .redis: return false
        case .mongo: return options.contains("--config")
        case .mysql:
            if !options.isDisjoint(with: ["--defaults-file", "--defaults-extra-file", "--login-path"]) { return true }
            guard !options.contains("--no-defaults"), let text = userOptions() else { return false }
            return text.split(whereSeparator: \.isNewline).contains { line in
                line.filter { !$0.isWhitespace }.hasPrefix("host=")
            }
        }
    }

    /// Whether an argument is an option for a host, port or socket, or a URI.
    func isAddressArgument(_ argument: String) -> Bool {
        let option = String(argument.prefix { $0 != "=" })
        switch self {
        case .mysql:
            // Here -p is the password.
            return ["--host", "--port", "--socket"].contains(option)
                || ["-h", "-P", "-S"].contains(String(argument.prefix(2)))
        case .redis:
            return ["-h", "-p", "-s", "-u", "--cluster"].contains(argument)
        case .mongo:
            return ["-h", "--host", "--port", "--uri"].contains(option)
                || argument.hasPrefix("mongodb://") || argument.hasPrefix("mongodb+srv://")
                || HostPort(argument.prefix { $0 != "/" }) != nil
        }
    }
}
