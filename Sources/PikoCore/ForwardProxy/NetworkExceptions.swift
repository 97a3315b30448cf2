// SPDX-License-Identifier: MIT
// `--except` of `piko forward network`: the targets that are on the command's own network. Pure.

/// The entries of a `TargetAllowList`, whose ports are optional.
public struct NetworkExceptions: Sendable {
    public static let expected: String =
        "hosts with optional ports, such as warehouse.internal:5432,localhost,*.amazonaws.com,10.9.0.0/16"

    private let list: TargetAllowList

    /// Invalid entries match nothing.
    public init(_ entries: [String]) {
        list = TargetAllowList(entries.compactMap(Self.withPorts).joined(separator: ","))
    }

    public static func isValid(_ entry: String) -> Bool { withPorts(entry) != nil }

    private static func withPorts(_ entry: String) -> String? {
        guard TargetAllowList.splitEntries(entry).count == 1 else { return nil }
        let spellings: [String] = [entry, "\(entry):1-65535", "[\(entry)]:1-65535"]
        return spellings.first { TargetAllowList.firstInvalidEntry(in: $0) == nil }
    }

    public func contains(_ host: NetworkTarget.Host, port: UInt16) -> Bool { list.covers(host: host, port: port) }
}
