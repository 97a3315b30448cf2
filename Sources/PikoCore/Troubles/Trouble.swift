// SPDX-License-Identifier: MIT
// One entry of the list of what is wrong. The dashboard, `piko server status problems`, `notify.url`, the metrics and
// the error page for clients read the same list. Plain values, any thread.

/// Something that is wrong, for the person who can mend it.
public struct Trouble: Equatable, Sendable {
    /// The label in the metrics. Add a case for a new kind; a metric exists for each.
    public enum Kind: String, CaseIterable, Sendable {
        case nodeSilent = "node_silent"
        case portClosed = "port_closed"
        case gossipKeysDiffer = "gossip_keys_differ"
        case accessOpen = "access_open"
        case certificateEnds = "certificate_ends"
        case diskFull = "disk_full"
        case limitReached = "limit_reached"
        case tokenKeysMissing = "token_keys_missing"
        case deviceRefused = "device_refused"
        /// Comes after the kinds that can cause it.
        case requestsFail = "requests_fail"
        case filesRefused = "files_refused"
        case tokenEnds = "token_ends"
        case identityShared = "identity_shared"
        case clockDiffers = "clock_differs"
        case versionsDiffer = "versions_differ"
        case noAgents = "no_agents"
        case agentGone = "agent_gone"
        case serviceIll = "service_ill"
    }

    /// How bad it is.
    public enum Level: String, CaseIterable, Comparable, Sendable {
        /// Clients suffer, or somebody gets in who must not.
        case now
        /// It can wait until tomorrow.
        case soon

        public static func < (one: Self, other: Self) -> Bool { one == .now && other == .soon }
    }

    public let kind: Kind
    /// Tells the entries of a kind apart: the name of a node, an endpoint or a host. Both stay the same while an entry
    /// lasts, but its texts may change.
    public let subject: String
    public let level: Level
    /// What is wrong with whom. A whole sentence, which notifications show alone.
    public let what: String
    /// The cause; empty if nobody knows more.
    public var why = ""
    /// What to do about it: whole sentences.
    public var advice = ""
    /// A command or a line of the configuration, to be copied; may be empty.
    public var command = ""
    /// When it began, in seconds since 1970; nil: at the first look that finds it.
    public var since: Double?

    /// The same entry, if it can wait.
    var later: Trouble {
        var trouble = Trouble(kind, subject, .soon, what)
        (trouble.why, trouble.advice, trouble.command, trouble.since) = (why, advice, command, since)
        return trouble
    }

    public init(_ kind: Kind, _ subject: String, _ level: Level, _ what: String) {
        self.kind = kind
        self.subject = subject
        self.level = level
        self.what = what
    }
}
