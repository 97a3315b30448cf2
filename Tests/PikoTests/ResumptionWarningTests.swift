// SPDX-License-Identifier: MIT
// The SDK's warning when a proxy turns TCP session resumption off.

import Logging
import Piko
import PikoTesting
import Synchronization
import Testing

@Suite struct ResumptionWarningTests {
    @Test(.timeLimit(.minutes(1)), arguments: [false, true])
    func aListenerWarnsIfTheHeadersAreHidden(hidesHeaders: Bool) async throws {
        try await withServer { server in
            let cable = try Cable(to: port(of: server.upstreamURL), hidesHeaders: hidesHeaders)
            defer { cable.remove() }
            let warnings = Warnings()
            let piko = Piko(upstream: "http://127.0.0.1:\(cable.port)", proxy: server.proxyURL, logger: warnings.logger)

            let listener = try await piko.listen("echo")
            #expect(warnings.messages == (hidesHeaders ? ["sessions cannot resume"] : []))
            await listener.close()
        }
    }

    @Test(.timeLimit(.minutes(1)), arguments: [false, true])
    func clientsWarnOnceIfTheListenerCannotResume(resumes: Bool) async throws {
        try await withServer { server in
            var options = PikoOptions()
            if !resumes { options.resume = .zero }
            let agent = Piko(upstream: server.upstreamURL, proxy: server.proxyURL, options: options, logger: .silent)
            let listener = try await agent.listen("echo")
            async let served: Void = listener.run(echo)

            let warnings = Warnings()
            let piko = Piko(upstream: server.upstreamURL, proxy: server.proxyURL, logger: warnings.logger)
            for _ in 0..<2 {
                let connection = try await piko.connect("echo")
                try await connection.write([1])
                #expect(try await connection.read() == [1])
                await connection.close()
            }
            #expect(warnings.messages == (resumes ? [] : ["sessions cannot resume"]))
            await listener.close()
            try await served
        }
    }

    private func port(of url: String) throws -> Int {
        try #require(url.split(separator: ":").last.flatMap { Int($0) })
    }
}

private final class Warnings: Sendable {
    private struct Handler: LogHandler {
        let warnings: Warnings
        var metadata: Logger.Metadata = [:]
        var logLevel: Logger.Level = .warning

        subscript(metadataKey key: String) -> Logger.Metadata.Value? {
            get { metadata[key] }
            set { metadata[key] = newValue }
        }

        func log(event: LogEvent) { warnings.recorded.withLock { $0.append(event.message.description) } }
    }

    private let recorded: Mutex<[String]> = Mutex([])

    var messages: [String] { recorded.withLock { $0 } }
    var logger: Logger { Logger(label: "test") { _ in Handler(warnings: self) } }
}
