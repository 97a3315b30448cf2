// SPDX-License-Identifier: MIT
// The pages of one list that peers have sent, from which a node makes the cluster's page. A plain value.

import PikoCore
import PikoRuntime

struct PeerPages {
    /// The `endpoint_id` of the row that stands for a node without a page, so that its rows are not taken for absent.
    static let placeholderEndpoint = "?"

    /// The matching rows that were left out.
    private var omitted = 0
    /// Whether some of them follow those that were sent.
    private var hasMore = false

    mutating func add(rows count: Int, total: Int, hasMore: Bool) {
        omitted += max(total - count, 0)
        self.hasMore = self.hasMore || hasMore
    }

    mutating func add(rows count: Int, of response: HTTPResponse) {
        add(rows: count, total: response.totalCount ?? 0, hasMore: response.hasNextPage)
    }

    /// Corrects the total and the next cursor of a page that was selected from the rows at hand.
    func complete<Row>(_ page: inout ListPage<Row>, cursor: (Row) -> String) {
        page.total += omitted
        if hasMore { page.next = page.rows.last.map(cursor) }
    }
}
