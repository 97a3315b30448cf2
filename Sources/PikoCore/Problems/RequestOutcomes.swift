// SPDX-License-Identifier: MIT
// What the proxy counts for the list of problems. A plain value.

/// What happened to the requests of one endpoint since the last poll.
public struct RequestOutcomes: Sendable {
    /// Finished requests of this node's own clients. The others are counted by the node that forwarded them.
    public var requests: UInt64 = 0
    /// Those of them with a status of 500 or above, or with a broken response.
    public var failed: UInt64 = 0
    /// Those of them whose client left before the response head, and its longest wait in nanoseconds.
    public var abandoned: UInt64 = 0
    public var longestWait: UInt64 = 0
    /// The rest includes forwarded requests. A response counts at its head, because an event stream never ends.
    public var hasAnswer = false
    public var hasSuccess = false
    public var hasFailure = false
    /// Why the newest one failed; nil: the service has sent the error.
    public var cause: StaticString?

    public init() {}

    public var isEmpty: Bool { requests == 0 && !hasAnswer && !hasFailure }
}
