// SPDX-License-Identifier: MIT
// Asks the database behind the TCP endpoint "my-postgres" and prints the answer, one row a line. Try it with
//     piko agent tcp my-postgres 5432
//     swift run Query "select version()"

import CPostgreSQL
import Foundation
import Piko

struct QueryError: Error, CustomStringConvertible { let description: String }

/// Waits for the answer.
func rows(of query: String, at url: String) throws(QueryError) -> [String] {
    let database = PQconnectdb(url)
    defer { PQfinish(database) }
    let result = PQexec(database, query)
    defer { PQclear(result) }
    guard PQresultStatus(result) == PGRES_TUPLES_OK else {
        throw QueryError(description: String(cString: PQerrorMessage(database)).trimmingCharacters(in: .newlines))
    }
    return (0..<PQntuples(result)).map { row in
        (0..<PQnfields(result)).map { String(cString: PQgetvalue(result, row, $0)) }.joined(separator: "\t")
    }
}

let environment = ProcessInfo.processInfo.environment
let piko = Piko(
    upstream: environment["PIKO_UPSTREAM"] ?? "http://localhost:8001",
    proxy: environment["PIKO_PROXY"] ?? "http://localhost:8000")
let query = CommandLine.arguments.dropFirst().first ?? "select version()"

do {
    try await piko.forward("my-postgres") { port in
        for row in try rows(of: query, at: "postgresql://postgres@127.0.0.1:\(port)/postgres") { print(row) }
    }
} catch {
    print(error)
    exit(1)
}
