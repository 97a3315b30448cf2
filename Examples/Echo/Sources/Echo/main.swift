// SPDX-License-Identifier: MIT
// Serves the TCP endpoint "my-echo": sends everything back. Try it with
//     piko forward tcp 7000 my-echo
//     nc localhost 7000

import Foundation
import Piko

let environment = ProcessInfo.processInfo.environment
let piko = Piko(
    upstream: environment["PIKO_UPSTREAM"] ?? "http://localhost:8001",
    proxy: environment["PIKO_PROXY"] ?? "http://localhost:8000")

do {
    try await piko.listen("my-echo") { connection in
        for try await bytes in connection { try await connection.write(bytes) }
    }
} catch {
    print(error)
    exit(1)
}
