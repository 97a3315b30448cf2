// SPDX-License-Identifier: MIT
// What counts instead of entries whose files cannot be read. A damaged file must not let anybody in: its name still
// tells for whom it is, so a lock-out stays, and a logout ends the person's logins. A value, any thread.

import PikoCore

struct UnreadEntries: Sendable {
    /// Below the folder of the table.
    private var files: Set<String> = []
    private let start = WallTime.now.unixSeconds

    var isEmpty: Bool { files.isEmpty }

    /// Whether entries of this kind say who may get in.
    static func concernAccess(_ kind: some StringProtocol) -> Bool {
        kind == Revocations.kind || kind == Revocations.logouts
    }

    /// Returns what the log says about a file, or a folder of another kind, that cannot be read.
    mutating func add(_ file: String, _ fault: TableFileFault) -> StaticString {
        let kind = file.prefix { $0 != "/" }
        if Self.concernAccess(kind) { files.insert(file) }
        if kind == Revocations.kind { return "a lock-out cannot be read: whoever it names stays locked out" }
        if kind == Revocations.logouts { return "a logout cannot be read: this person has to log in again" }
        return fault == .newer ? "ignored a file of a newer version" : "ignored a file that cannot be read"
    }

    /// The entry that counts instead of an unread one; nil if there is no such file. Whatever another node knows about
    /// the name is newer.
    func entry(_ kind: String, _ name: String) -> TableEntry? {
        guard !files.isEmpty, files.contains(TableFolder.file(of: kind, name)) else { return nil }
        if kind == Revocations.logouts {
            let end = UInt64(start * 1000) + LoginToken.lifetime
            return TableEntry(kind: kind, name: name, value: String(UInt64(start * 1000)), version: 1, end: end / 1000)
        }
        let order: JSONValue = .object([
            ("since", .text(ISO8601.text(start))), ("by", .text("a file that cannot be read")), ("from", .text("")),
        ])
        return TableEntry(kind: kind, name: name, value: order.text, version: 1, end: .max)
    }
}
