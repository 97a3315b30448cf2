// SPDX-License-Identifier: MIT
// Resolves the configured seeds repeatedly: each name to all its current addresses. Gossip's loop only. Keeps the last
// addresses of a name in case a later lookup fails, because the resolver may become unreachable together with the
// nodes.

import PikoCore
import PikoEngine

/// Resolves the nodes in `cluster.join`. Loop-confined.
final class SeedLookup {
    /// The current addresses of the seeds.
    struct Answer {
        /// All addresses as "host:port", including those of earlier lookups if a name failed.
        var addresses: [String]
        /// The addresses found by this lookup alone.
        var fresh: Set<String>
        /// Whether no lookup is still running. A failed lookup counts as an answer, because some clusters answer
        /// SERVFAIL for a name that has no address yet.
        var isComplete: Bool
    }

    /// Time to wait for slow lookups before answering.
    private static let timeout: TimeAmount = .seconds(1)

    private let seeds: [HostPort]
    private let loop: EventLoop
    private let onAnswer: (Answer) -> Void
    private var timer: Timer?
    private var known: [HostPort: [String]] = [:]
    private var fresh: Set<HostPort> = []
    private var waiting: Set<HostPort> = []
    private var isAsked = false

    /// `onAnswer` never runs inside `ask`.
    init(_ seeds: [HostPort], on loop: EventLoop, onAnswer: @escaping (Answer) -> Void) {
        self.seeds = seeds
        self.loop = loop
        self.onAnswer = onAnswer
        timer = Timer(on: loop) { [unowned self] in answer() }
    }

    /// Looks up all seeds. A lookup that is still running is not started again.
    func ask() {
        guard !seeds.isEmpty, !isAsked else { return }
        isAsked = true
        timer?.arm(Self.timeout)
        for seed in seeds where waiting.insert(seed).inserted {
            Resolver.resolve(host: seed.host, port: seed.port, on: loop) { [weak self] in self?.resolved(seed, $0) }
        }
    }

    private func resolved(_ seed: HostPort, _ result: Result<[SocketAddress], EngineError>) {
        waiting.remove(seed)
        switch result {
        case .success(let addresses):
            known[seed] = addresses.map(\.description)
            fresh.insert(seed)
        case .failure:
            fresh.remove(seed)
        }
        if waiting.isEmpty { answer() }
    }

    private func answer() {
        guard isAsked else { return }
        isAsked = false
        timer?.disarm()
        var addresses: [String] = []
        for address in seeds.flatMap({ known[$0] ?? [] }) where !addresses.contains(address) {
            addresses.append(address)
        }
        onAnswer(
            Answer(
                addresses: addresses, fresh: Set(fresh.flatMap { known[$0] ?? [] }),
                isComplete: waiting.isEmpty))
    }

    /// Stops; `onAnswer` is not called anymore.
    func end() {
        isAsked = false
        timer = nil
    }
}
