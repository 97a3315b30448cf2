// SPDX-License-Identifier: MIT
// Serves the status socket of an agent or a forward. Lives on the control loop.

import PikoCore
import PikoEngine

/// Answers local commands, such as `piko agent status`, with JSON over HTTP.
///
/// Health checks must work in a container without a port, a writable folder or a configuration, so each process has a
/// `StatusSocket`. All routes are GET and change nothing. A page is collected from the worker loops when it is
/// requested: it is exact, and costs nothing in between. A loop that hangs delays it by at most `loopTimeout`.
package final class StatusServer {
    /// Below one second, which is the default timeout of a Kubernetes probe.
    private static let loopTimeout: TimeAmount = .milliseconds(700)
    /// Bounds the messages that wait in the mailbox of a loop that hangs.
    private static let maxQueries = 64

    private let kind: ProcessStatus.Kind
    private let loop: EventLoop
    private let http: HTTPServer
    private var socket: StatusSocket?
    /// The queries that still wait for a loop, including those whose client already got a response after the timeout.
    private var queries: [Int: PendingResult<HTTPResponse>] = [:]
    private var lastQuery = 0

    /// Serves `/status`.
    /// - Parameter details: turns the replies of the loops into the lines below the state.
    package init<State, Part: Sendable>(
        _ status: ProcessStatus, from loops: LoopGroup<State>, on loop: EventLoop,
        ask: @escaping @Sendable (State) -> Part, details: @escaping ([Part]) -> [String]
    ) {
        kind = status.kind
        self.loop = loop
        http = HTTPServer(loop: loop)
        http.isEssential = { _ in true }
        add(page: "status", from: loops, ask: ask) { parts in
            let lines: [JSONValue] = ((parts.map(details) ?? []) + status.failureLines).map { .text($0) }
            return .json(.object([("state", .text(status.text)), ("details", .list(lines))]))
        }
    }

    /// Adds a page that is built from the replies of all loops.
    /// - Parameter response: turns the replies into the response. It gets nil if a loop has not replied in time.
    package func add<State, Part: Sendable>(
        page: String, from loops: LoopGroup<State>, ask: @escaping @Sendable (State) -> Part,
        response: @escaping ([Part]?) -> HTTPResponse
    ) {
        http.add(RoutePattern([.get], path: [page])) { [unowned self] _, client in
            guard queries.count < Self.maxQueries else { return client.respond(response(nil)) }

            let pending = PendingResult<HTTPResponse>(timeout: Self.loopTimeout, on: loop) { client.respond($0) }
            pending.setTimeoutHandler { [unowned pending] in pending.complete(with: response(nil)) }
            lastQuery += 1
            queries[lastQuery] = pending

            // Capture an id instead of `pending`: a worker loop may release this closure, and the timer must be freed
            // on this loop.
            LoopQuery.start(from: loops, to: loop, ask: ask) { [weak self, id = lastQuery] parts in
                self?.queries.removeValue(forKey: id)?.complete(with: response(parts))
            }
        }
    }

    /// Opens the status socket. Call it when all loops have their state. A failure is only logged, because the process
    /// can carry traffic without the socket.
    package func listen(log: Log) {
        let new = StatusSocket(kind: kind.rawValue)
        do throws(EngineError) {
            try http.listen(at: new)
            socket = new
        } catch {
            log.warn("cannot open the status socket") {
                $0.add("error", error.description)
                $0.add("hint", "'piko \(kind.rawValue) status' needs Unix sockets: allow AF_UNIX for this process")
            }
        }
    }

    package func stop() {
        http.stop()
        queries = [:]
        socket?.removeFromFileSystem()
        socket = nil
    }
}
