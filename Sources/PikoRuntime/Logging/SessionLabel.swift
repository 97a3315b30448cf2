// SPDX-License-Identifier: MIT
// The log fields by which a TCP session is found in the logs of forward, server and agent. A plain value.

import PikoCore

package struct SessionLabel: Sendable {
    /// nil unless the endpoint is a network listener.
    package let target: NetworkTarget?
    package let id: String?

    package init(target: NetworkTarget? = nil, id: String? = nil) {
        self.target = target
        self.id = id
    }
}

extension LogLine {
    package mutating func add(_ session: SessionLabel) {
        if let target = session.target { add("target", target.description) }
        if let id = session.id { add("request_id", id) }
    }
}
