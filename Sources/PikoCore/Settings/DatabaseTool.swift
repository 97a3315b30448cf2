// SPDX-License-Identifier: MIT
// Well-known database tools, and where their arguments make them connect. Without the port of
// `piko forward -- COMMAND`, they silently connect to the local database. Pure.

/// A family of tools with the same options for the server's address.
enum DatabaseTool {
    case mysql, redis, mongo, postgres
    /// The interactive clients `mysql` and `mariadb`, which read MYSQL_HOST.
    case mysqlClient
    /// Its `-c` is the number of clients.
    case redisBenchmark
    /// Its `-v` sets a variable.
    case psql

    init?(program path: String) {
        switch path.split(separator: "/").last.map(String.init) ?? "" {
        case "mysqladmin", "mysqlanalyze", "mysqlbinlog", "mysqlcheck", "mysqldump", "mysqlimport", "mysqloptimize",
            "mysqlpump", "mysqlrepair", "mysqlshow", "mysqlslap", "mysql_upgrade", "mariadb-admin", "mariadb-analyze",
            "mariadb-binlog", "mariadb-check", "mariadbcheck", "mariadb-dump", "mariadb-import", "mariadb-optimize",
            "mariadb-repair", "mariadb-show", "mariadb-slap", "mariadb-upgrade":
            self = .mysql
        case "mysql", "mariadb":
            self = .mysqlClient
        case "redis-cli", "valkey-cli", "keydb-cli":
            self = .redis
        case "redis-benchmark", "valkey-benchmark":
            self = .redisBenchmark
        case "mongosh", "mongo", "mongodump", "mongoexport", "mongofiles", "mongoimport", "mongorestore", "mongostat",
            "mongotop":
            self = .mongo
        case "psql":
            self = .psql
        case "pgbench", "createdb", "dropdb":
            self = .postgres
        case let name where name.hasPrefix("pg_"):
            self = .postgres
        default:
            return nil
        }
    }

    /// The arguments that make the tool connect to the forward.
    var addressArguments: String {
        switch self {
        case .mysql, .mysqlClient: "-h {host} -P {port}"
        case .redis, .redisBenchmark, .postgres, .psql: "-h {host} -p {port}"
        case .mongo: "--host {host} --port {port}"
        }
    }

    /// The port of 127.0.0.1 that the tool dials by default; nil if it uses a Unix socket.
    var defaultPort: UInt16? {
        switch self {
        case .mysql, .mysqlClient, .postgres, .psql: nil
        case .redis, .redisBenchmark: 6379
        case .mongo: 27017
        }
    }

    /// Whether the tool may read its host from a file.
    /// - Parameter userOptions: the text of ~/.my.cnf.
    func mayReadHostFromFile(arguments: [String], userOptions: String?) -> Bool {
        let options = Set(arguments.map { $0.prefix { $0 != "=" } })
        switch self {
        case .redis, .redisBenchmark, .postgres, .psql: return false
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
        case .postgres, .psql: return nil
        case .mongo:
            // A replica set can advertise a fixed port, but not one that the forward has yet to choose.
            let all: String = addresses(in: arguments).joined(separator: " ").lowercased()
            let namesSet: Bool =
                all.contains("replicaset=") || all.contains("mongodb+srv://")
                || arguments.values(of: "--host", "-h").contains { $0.contains("/") }
            guard address.port == 0, namesSet, !all.contains("directconnection=true") else { return nil }
            return "would dial the addresses that the replica set advertises, not the endpoint: "
                + "use mongodb://{host}:{port}/?directConnection=true, or 'piko forward network'"
        case .redis, .redisBenchmark:
            // A word that follows neither an option nor the program begins the Redis command at the latest.
            let options = zip([""] + arguments, arguments).prefix { $0.hasPrefix("-") || $1.hasPrefix("-") }.map(\.1)
            if let option = options.first(where: { $0 == "--cluster" || $0 == "-c" && self == .redis }) {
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
        func value(_ long: String, _ short: String? = nil) -> String? { arguments.values(of: long, short).last }

        let host: String? = value("--host", "-h")
        let transport: String? = value("--protocol")?.lowercased()
        let isLocal: Bool = host == "localhost" || host == nil && value("--socket", "-S") != nil
        if transport == "socket" || isLocal && transport != "tcp" { return localSocket }

        let readsFile: Bool = !arguments.contains("--no-defaults") && value("--defaults-file") == nil
        let own: [String] = self == .mysqlClient ? ["mysql", "mariadb-client"] : []
        guard self == .mysqlClient || host != nil, readsFile,
            let file = OptionFile(userOptions ?? "", sections: ["client", "client-server", "client-mariadb"] + own),
            host == nil && file.hasHost(otherThan: ["127.0.0.1", address.host].filter { $0 != "localhost" })
                || value("--port", "-P") == nil && file.hasPort(otherThan: address.port)
        else { return nil }
        return "would use the address in ~/.my.cnf, not the endpoint: add the options \(addressArguments)"
    }

    /// The hosts, URIs and ports that the arguments name. A port alone has the form `:5432`.
    func addresses(in arguments: [String]) -> [String] {
        func ports(_ short: String?) -> [String] { arguments.values(of: "--port", short).map { ":\($0)" } }

        let hosts: [String] = arguments.values(of: "--host", "-h")
        switch self {
        case .mysql, .mysqlClient: return hosts + ports("-P")
        case .redis, .redisBenchmark: return hosts + ports("-p") + arguments.values(of: "--uri", "-u")
        case .mongo:
            return hosts + ports(nil) + arguments.values(of: "--uri")
                + arguments.filter { $0.hasPrefix("mongodb://") || $0.hasPrefix("mongodb+srv://") }
                + arguments.filter { $0.hasPrefix("{host}") || HostPort($0.prefix { $0 != "/" }) != nil }
        case .postgres, .psql:
            let strings: [String] = connectionStrings(in: arguments)
            let settings: [String] = Self.values(ofSetting: "port", in: strings)
            return ports("-p") + strings.filter { $0.hasPrefix("postgres") } + settings.map { ":\($0)" }
        }
    }

    /// A connection string of libpq begins with a keyword or is a URI. SQL and the value of an option are neither.
    func connectionStrings(in arguments: [String]) -> [String] {
        let assignments: [String] = self == .psql ? ["-v", "--set", "--variable"] : ["-D"]
        let operands: [String] = zip([""] + arguments, arguments).compactMap { previous, word in
            word.hasPrefix("-") || assignments.contains(previous) ? nil : word
        }

        // libpq ignores spaces around a keyword.
        let names: [String] = (operands + arguments.values(of: "--dbname", "-d")).map { name in
            name.split(separator: "=", omittingEmptySubsequences: false).map(\.trimmed).joined(separator: "=")
        }
        return names.filter { name in
            name.hasPrefix("postgres://") || name.hasPrefix("postgresql://")
                || name.prefix { !$0.isWhitespace }.contains("=")
        }
    }

    static func values(ofSetting keyword: String, in connectionStrings: [String]) -> [String] {
        let settings: [Substring] = connectionStrings.flatMap { $0.split { " ?&".contains($0) } }
        return settings.filter { $0.hasPrefix("\(keyword)=") }.map { String($0.dropFirst(keyword.count + 1)) }
    }

    /// The last port in the authority of one of `addresses`.
    static func port(of address: String) -> UInt16? {
        let rest: Substring = address.firstRange(of: "://").map { address[$0.upperBound...] } ?? address[...]
        let authority: Substring = rest.prefix { !"/?".contains($0) }
        return authority.lastIndex(of: ":").flatMap { UInt16(authority[$0...].dropFirst()) }
    }
}

extension [String] {
    /// The values of an option, in the forms `-h x`, `-hx`, `--host x` and `--host=x`.
    fileprivate func values(of long: String, _ short: String? = nil) -> [String] {
        zip(self, dropFirst() + [""]).compactMap { (word: String, next: String) -> String? in
            if word == long || word == short { return next }
            return ["\(long)=", short].compactMap(\.self).first(where: word.hasPrefix).map {
                String(word.dropFirst($0.count))
            }
        }
    }
}
