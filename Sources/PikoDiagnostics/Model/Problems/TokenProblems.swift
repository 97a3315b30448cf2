// SPDX-License-Identifier: MIT
// The problems of callers' tokens that expire soon, and of tunnels whose tokens are no longer valid. Pure.

import PikoCore

extension ClusterProblemList {
    /// One problem for clients, and one for operators.
    static func findExpiringCallerTokenProblems(in nodes: [NodeDiagnosticFacts], now: WallTime) -> [Problem] {
        let replaced = Set(nodes.flatMap(\.replacedTokens))
        let tokens = nodes.flatMap(\.callerTokens).filter { !replaced.contains($0.id) }

        return Dictionary(grouping: tokens, by: \.isOfOperator).map { isOfOperator, group in
            let role = isOfOperator ? "admin" : "client"
            var problem = makeExpiryProblem(of: group.map { ($0.name, $0.ends) }, role: role, now: now)
            problem.why = "Requests with an expired token are refused, and its connections are closed."
            problem.advice = "Create new tokens with 'piko token \(role)' and the same --name."
            return problem
        }
    }

    /// - Parameter role: empty for agents.
    static func makeExpiryProblem(of tokens: [(String, WallTime)], role: String, now: WallTime) -> Problem {
        let sorted = Dictionary(tokens, uniquingKeysWith: min).sorted { ($0.value, $0.key) < ($1.value, $1.key) }
        let first = sorted.first?.value ?? now
        let isOne = sorted.count == 1
        let noun = (role.isEmpty ? "" : "\(role) ") + (isOne ? "token" : "tokens")
        return Problem(
            .tokenEnds, subject: role, level: first - now < .days(1) ? .critical : .warning,
            what: "The \(noun) of \(formatNameList(sorted.map(\.key))) "
                + "\(isOne ? "expires" : "expire") \(formatRelativeTime(first, from: now)).")
    }

    static func findRefusedTokenProblems(in nodes: [NodeDiagnosticFacts]) -> [Problem] {
        let names = Set(nodes.flatMap(\.refusedTokens)).sorted()
        guard !names.isEmpty else { return [] }

        let total = nodes.compactMap(\.refusedTokenCount).max() ?? 0
        let list = formatNameList(names, more: max(total, names.count) - names.count)
        var problem = Problem(
            .tokenEnds, subject: "refused", level: .critical,
            what: "The \(names.count == 1 ? "token" : "tokens") of \(list) would be refused now.")
        problem.why = "The tunnels are still open, but cannot reconnect after a restart or a network failure."
        problem.advice = "If you have removed a secret too early, add it again. Otherwise give these agents new tokens."
        return [problem]
    }
}
