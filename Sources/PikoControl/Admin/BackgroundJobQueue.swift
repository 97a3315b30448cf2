// SPDX-License-Identifier: MIT
// Builds large admin responses on a background queue, so that `/health` and `/ready` do not wait for them.

import Dispatch
import PikoCore
import PikoEngine
import PikoRuntime

/// Runs one job at a time. Use it on its loop.
package struct BackgroundJobQueue {
    private let queue = DispatchQueue(label: "piko.pages")
    private let loop: EventLoop

    init(on loop: EventLoop) { self.loop = loop }

    /// Calls `completion` on the loop, in a later turn.
    package func run<Output: Sendable>(
        _ job: @escaping @Sendable () -> Output, then completion: @escaping (Output) -> Void
    ) {
        let waiting = LoopBound<(Output) -> Void>(on: loop)
        waiting.value = completion
        queue.async {
            let output = job()
            waiting.postOnce { $0(output) }
        }
    }
}

extension HTTPResponse {
    /// The header fields that describe a page. They pass through a node that forwards the request.
    static let pageFields = ["x-total-count", "link"]

    /// The number of rows on all pages, in a peer's response.
    var totalCount: Int? { pageField("x-total-count: ").flatMap { UInt32($0) }.map { Int($0) } }
    var hasNextPage: Bool { pageField("link: ") != nil }

    private func pageField(_ prefix: String) -> Substring? {
        fields.text.split(whereSeparator: \.isNewline).first { $0.hasPrefix(prefix) }?.dropFirst(prefix.count)
    }

    /// Returns one page of a list. The body has the same form as the whole list, so the total and the link to the next
    /// page (RFC 8288) are header fields.
    package static func paginated<Row>(_ page: ListPage<Row>, for query: QueryFields, body: ([Row]) -> JSONValue)
        -> HTTPResponse
    {
        var answer = json(body(page.rows))
        answer.fields = "x-total-count: \(page.total)\r\n"
        guard let next = page.next else { return answer }

        var query = query
        query.remove("after")
        query.append(name: "after", value: next)
        answer.fields += "link: <?\(query.text)>; rel=\"next\"\r\n"
        return answer
    }
}
