// SPDX-License-Identifier: MIT
// An error in a node's diagnostic facts. It travels as text, which older nodes read too, and is parsed where it enters.

import PikoCore

struct ReportedError: Hashable, Sendable, Codable, CustomStringConvertible {
    /// For output.
    let description: String
    let reason: Refusal.Reason
    let cause: ProxyError.Cause?

    init(_ text: String) {
        description = text
        reason = Refusal.Reason(parsing: text)
        cause = ProxyError.Cause(parsing: text)
    }

    init(from decoder: any Decoder) throws { self.init(try String(from: decoder)) }

    func encode(to encoder: any Encoder) throws { try description.encode(to: encoder) }

    /// The error as the refused agent has received it. The operator learns more about a token than its bearer.
    var disclosed: ReportedError { reason.tokenFault.map { ReportedError("\($0.text)") } ?? self }
}
