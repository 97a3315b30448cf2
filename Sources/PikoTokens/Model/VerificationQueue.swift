// SPDX-License-Identifier: MIT
// The queue of tokens to verify, and the tokens that wait until a key set is read. A plain value, usable on any thread.
// Both are limited, so that nobody can use up memory and time with tokens. Cancelled requests are removed at once.

/// Pending verification requests in order of arrival, each with a unique number.
struct VerificationQueue<Job> {
    /// The next request to verify.
    struct Next {
        let number: UInt64
        let job: Job
        /// The request has already waited for a key set. If its key is still unknown, the token is rejected.
        let isLast: Bool
    }

    private let maxInLine: Int
    private let maxWaiting: Int
    private var open: [UInt64: Job] = [:]
    private var waiting: Set<UInt64> = []
    /// Requests to verify again, before the rest of the queue. The last element is the next one.
    private var again: [(number: UInt64, isLast: Bool)] = []
    /// The numbers of the next request to verify and of the next request to be added.
    private var first: UInt64 = 0
    private var end: UInt64 = 0

    init(maxInLine: Int, maxWaiting: Int) {
        self.maxInLine = maxInLine
        self.maxWaiting = maxWaiting
    }

    var hasWaiting: Bool { !waiting.isEmpty }
    /// Number of requests in the queue, including the one being verified.
    var countInLine: Int { open.count - waiting.count }

    /// Adds a request at the end of the queue. Returns nil if the queue is full.
    mutating func add(_ job: Job) -> UInt64? {
        guard countInLine < maxInLine else { return nil }
        defer { end += 1 }
        open[end] = job
        return end
    }

    /// Returns the next request, each one once. It stays open until it is closed, withdrawn or held.
    mutating func next() -> Next? {
        while let (number, isLast) = again.popLast() {
            if let job = open[number] { return Next(number: number, job: job, isLast: isLast) }
        }
        while first < end {
            defer { first += 1 }
            if let job = open[first] { return Next(number: first, job: job, isLast: false) }
        }
        return nil
    }

    /// Removes a request that was verified, and returns it. Returns nil if it was withdrawn in the meantime.
    mutating func close(_ number: UInt64) -> Job? {
        waiting.remove(number)
        return open.removeValue(forKey: number)
    }

    /// Moves a request from the queue to those that wait for a key set. Returns false if there is no room, or if the
    /// request was withdrawn in the meantime.
    mutating func hold(_ number: UInt64) -> Bool {
        guard waiting.count < maxWaiting, open[number] != nil else { return false }
        waiting.insert(number)
        return true
    }

    /// Puts a request back at the front of the queue, to be verified again.
    mutating func putBack(_ number: UInt64) { again.append((number, isLast: false)) }

    /// Puts all waiting requests back into the queue, in order of arrival, to be verified for the last time.
    mutating func release() {
        again += waiting.sorted(by: >).map { ($0, isLast: true) }
        waiting = []
    }

    /// Removes a request whose result is no longer needed.
    mutating func withdraw(_ number: UInt64) { _ = close(number) }
}
