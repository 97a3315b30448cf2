// SPDX-License-Identifier: MIT
// Well-known database tools, and how they are given the address of `piko forward -- COMMAND`. The command line outranks
// their option files and variables. Pure.

/// A family of tools with the same options for the server's address.
enum DatabaseTool {
    case mysql, redis, mongo, postgres
    /// Its `-c` is the number of clients.
    case redisBenchmark
    /// Its `-v` sets a variable.
    case psql

    /// The options of redis-cli that take no value. Any other is assumed to take one.
    private static let redisFlags: Set<String> = [
        "-2", "-3", "-4", "-6", "-e", "-x", "--csv", "--insecure", "--json", "--no-auth-warning", "--no-raw", "--raw",
        "--tls", "--verbose",
    ]

    init?(program name: String) {
        switch name {
        case "mysql", "mysqladmin", "mysqlanalyze", "mysqlbinlog", "mysqlcheck", "mysqldump", "mysqlimport",
            "mysqloptimize", "mysqlpump", "mysqlrepair", "mysqlshow", "mysqlslap", "mysql_upgrade", "mariadb",
            "mariadb-admin", "mariadb-analyze", "mariadb-binlog", "mariadb-check", "mariadbcheck", "mariadb-dump",
            "mariadb-import", "mariadb-optimize", "mariadb-repair", "mariadb-show", "mariadb-slap", "mariadb-upgrade":
            self = .mysql
        case "redis-cli", "valkey-cli", "keydb-cli":
            self = .redis
        case "redis-benchmark", "valkey-benchmark":
            self = .redisBenchmark
        case "mongosh", "mongo", "mongodump", "mongoexport", "mongofiles", "mongoimport", "mongorestore", "mongostat",
            "mongotop":
            self = .mongo
        case "psql":
            self = .psql
        case "pgbench", "clusterdb", "createdb", "createuser", "dropdb", "dropuser", "reindexdb", "vacuumdb",
            "vacuumlo", "oid2name", "pg_amcheck", "pg_basebackup", "pg_dump", "pg_dumpall", "pg_isready",
            "pg_receivewal", "pg_recvlogical", "pg_restore":
            self = .postgres
        default:
            return nil
        }
    }

    /// The options that make the tool connect to the forward, each with the index of `arguments` at which it belongs.
    /// - Parameter service: the host that the command's PostgreSQL service dials.
    func options(for address: HostPort, among arguments: [String], service: String?) -> [(Int, [String])] {
        // The last option wins, and `--defaults-file` must stay first.
        var end: Int = arguments.firstIndex(of: "--") ?? arguments.count
        // An option whose value is missing would take ours for it.
        if let last = arguments[..<end].last, last.count > 1, last.hasPrefix("-"), !last.hasSuffix("-defaults"),
            last.allSatisfy({ $0 == "-" || $0.isLetter })
        {
            end -= 1
        }
        // The command's own host is the name in the certificate, and in ~/.pgpass.
        var hasHost: Bool = !arguments.values(of: "--host", "-h").isEmpty
        switch self {
        case .mongo: return []
        case .mysql:
            return [(end, ["--protocol=tcp", "--port=\(address.port)"] + (hasHost ? [] : ["--host=\(address.host)"]))]
        case .redis, .redisBenchmark: return [(0, ["-h", address.host, "-p", String(address.port)])]
        case .postgres, .psql:
            if ["host", "hostaddr"].contains(where: { !libpqValues(of: $0, in: arguments).isEmpty }) { hasHost = true }
            if service == address.host || service == "localhost" && address.host == "127.0.0.1" { hasHost = true }
            // Our host outranks none. At the end, an option may be taken for an operand, as with POSIXLY_CORRECT.
            let mayHavePort: Bool = arguments.contains { $0.hasPrefix("-") && $0.contains("p") }
            return [(0, hasHost ? [] : ["-h", address.host]), (mayHavePort ? end : 0, ["-p", String(address.port)])]
        }
    }

    /// What makes the tool connect elsewhere than to `address`, and the cure; nil if nothing does.
    /// - Parameter hasPlaceholder: an argument has `{port}`.
    func bypass(by arguments: [String], of address: HostPort, hasPlaceholder: Bool) -> String? {
        let addresses: [String] = addresses(in: arguments)
        let ports: [UInt16] = addresses.flatMap(Self.ports)
        if let port = ports.first(where: { $0 != address.port }) {
            return "would use port \(port), not the forward's: write {port} instead"
        }

        switch self {
        case .mysql, .postgres, .psql: return nil
        case .redis, .redisBenchmark:
            let options: [String] = Self.redisOptions(in: arguments)
            if let option = options.first(where: { $0 == "--cluster" || $0 == "-c" && self == .redis }) {
                return "\(option) would dial the addresses that the cluster advertises, not the endpoint: "
                    + "remove it, and forward to the node that has the key; or use 'piko forward network'"
            }
            guard options.contains("-s") else { return nil }
            return "-s would use a Unix socket of this machine, not the endpoint: remove it"
        case .mongo:
            // A replica set can advertise a fixed port, but not one that the forward has yet to choose.
            let all: String = addresses.joined(separator: " ").lowercased()
            let namesSet: Bool =
                all.contains("replicaset=") || all.contains("mongodb+srv://")
                || arguments.values(of: "--host", "-h").contains { $0.contains("/") }
            if address.port == 0, namesSet, !all.contains("directconnection=true") {
                return "would dial the addresses that the replica set advertises, not the endpoint: "
                    + "use mongodb://{host}:{port}/?directConnection=true, or 'piko forward network'"
            }
            let isDefaultHost: Bool = HostClassifier.isWildcardOrLocalhost(address.host) && address.host != "::1"
            let isDefault: Bool = address.port == 27017 && (isDefaultHost || !addresses.isEmpty)
            if hasPlaceholder || !ports.isEmpty || isDefault { return nil }
            // The tools refuse a --host that is spelled differently from the host in the file's URI.
            if address.port != 0, !arguments.values(of: "--config").isEmpty {
                return "might not use the endpoint: name the forward's address in its file, and add --port {port}"
            }
            return "would use the database of this machine, not the endpoint: "
                + "add the options --host {host} --port {port}"
        }
    }

    /// The URIs and ports that the arguments name, and MongoDB's hosts. A port alone has the form `:5432`.
    private func addresses(in arguments: [String]) -> [String] {
        func ports(_ short: String?, in words: [String]) -> [String] {
            words.values(of: "--port", short).map { ":\($0)" }
        }

        switch self {
        case .mysql: return ports("-P", in: arguments)
        case .redis, .redisBenchmark:
            let options: [String] = Self.redisOptions(in: arguments)
            return ports("-p", in: options) + options.values(of: "--uri", "-u")
        case .mongo:
            return arguments.values(of: "--host", "-h") + ports(nil, in: arguments) + arguments.values(of: "--uri")
                + arguments.filter { $0.hasPrefix("mongodb://") || $0.hasPrefix("mongodb+srv://") }
                + arguments.filter { $0.hasPrefix("{host}") || HostPort($0.prefix { $0 != "/" }) != nil }
        case .postgres, .psql:
            let settings: [Substring] = libpqValues(of: "port", in: arguments).flatMap { $0.split(separator: ",") }
            let uris: [String] = connectionStrings(in: arguments).filter { $0.hasPrefix("postgres") }
            return ports("-p", in: arguments) + settings.map { ":\($0)" } + uris
        }
    }

    /// The ports in the authority of one of `addresses`.
    private static func ports(of address: String) -> [UInt16] {
        let rest: Substring = address.firstRange(of: "://").map { address[$0.upperBound...] } ?? address[...]
        let hosts: Substring = rest.prefix { !"/?".contains($0) }.split(separator: "@").last ?? ""
        return hosts.split(separator: ",").compactMap { host in
            host.lastIndex(of: ":").flatMap { UInt16(host[$0...].dropFirst()) }
        }
    }

    /// The words before the Redis command.
    private static func redisOptions(in arguments: [String]) -> [String] {
        zip([""] + arguments, arguments).prefix { previous, word in
            word.hasPrefix("-") || previous.hasPrefix("-") && !redisFlags.contains(previous)
        }.map(\.1)
    }

    /// A connection string of libpq begins with a keyword or is a URI. SQL and a variable are neither.
    private func connectionStrings(in arguments: [String]) -> [String] {
        let operands: [String] = zip([""] + arguments, arguments).compactMap { previous, word in
            let option: String = previous.hasPrefix("-") ? String(previous.dropFirst()) : ""
            let isVariable: Bool = self == .psql && option.drop { "1aAbeEnqtwxX".contains($0) } == "v"
            let isAssignment: Bool = isVariable || ["-set", "-variable", "-define", "D"].contains(option)
            return word.hasPrefix("-") || isAssignment ? nil : word
        }

        // libpq ignores quotes around a value, and spaces around a keyword.
        let names: [String] = (operands + arguments.values(of: "--dbname", "-d")).map { name in
            let bare: String = name.filter { $0 != "'" }
            return bare.split(separator: "=", omittingEmptySubsequences: false).map(\.trimmed).joined(separator: "=")
        }
        return names.filter { name in
            name.hasPrefix("postgres://") || name.hasPrefix("postgresql://")
                || name.prefix { !$0.isWhitespace }.contains("=")
        }
    }

    func libpqValues(of keyword: String, in arguments: [String]) -> [String] {
        let settings: [Substring] = connectionStrings(in: arguments).flatMap { text in
            text.split { $0.isWhitespace || "?&".contains($0) }
        }
        return settings.filter { $0.hasPrefix("\(keyword)=") }.map { String($0.dropFirst(keyword.count + 1)) }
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
