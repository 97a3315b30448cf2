// SPDX-License-Identifier: MIT
// Child processes: other programs, and this same program for `piko test cluster`. Each child has its own process group,
// so that Ctrl-C only reaches the parent. A child that runs this program ends when it notices that its parent has ended
// (ParentWatch).

@preconcurrency import Glibc
import PikoEngine

/// One running child process. The process that starts a child also reaps it with `collect`.
package struct ChildProcess: Sendable {
    package let id: pid_t

    /// The environment variable that tells a child the id of its parent.
    package static let parentVariable = "PIKO_PARENT"

    /// Runs this program with the given arguments. The child shares our standard error.
    package static func start(_ arguments: [String]) throws(EngineError) -> ChildProcess {
        try run(["piko"] + arguments, from: "/proc/self/exe", adding: [parentVariable: String(getpid())])
    }

    /// Where a program writes to. Only with `ours`, it can also read from the terminal.
    package enum Output {
        case ours, nowhere
        case file(Int32)
    }

    /// Runs a program.
    /// - Parameters:
    ///   - words: its name and its arguments.
    ///   - path: nil: the program is looked for in PATH.
    ///   - variables: added to those of this process.
    ///   - hasOwnGroup: Ctrl-C does not reach it.
    package static func run(
        _ words: [String], from path: String? = nil, adding variables: [String: String] = [:], output: Output = .ours,
        hasOwnGroup: Bool = true
    ) throws(EngineError) -> ChildProcess {
        var all = sigset_t()
        sigfillset(&all)
        return try spawn(
            words.map { Array($0.utf8) }, from: path, adding: variables, output: output, hasOwnGroup: hasOwnGroup,
            resetting: all)
    }

    /// Runs a program as a shell would: in our process group, and with the signals ignored that our parent ignores.
    package static func runInForeground(_ words: [[UInt8]], adding variables: [String: String]) throws(EngineError)
        -> ChildProcess
    {
        var ours = sigset_t()
        sigemptyset(&ours)
        sigaddset(&ours, SIGPIPE)
        return try spawn(words, from: nil, adding: variables, output: .ours, hasOwnGroup: false, resetting: ours)
    }

    /// Our variables byte for byte, with these added or replaced.
    private static func environment(adding variables: [String: String]) -> [[UInt8]] {
        var lines = variables.map { Array("\($0)=\($1)".utf8) }
        var index = 0
        while let line = __environ?[index] {
            let bytes = Array(UnsafeRawBufferPointer(start: line, count: strlen(line)))
            let name = String(decoding: bytes.prefix { $0 != UInt8(ascii: "=") }, as: UTF8.self)
            if variables[name] == nil { lines.append(bytes) }
            index += 1
        }
        return lines
    }

    /// - Parameter signals: those that get their default action.
    private static func spawn(
        _ words: [[UInt8]], from path: String?, adding variables: [String: String], output: Output, hasOwnGroup: Bool,
        resetting signals: sigset_t
    ) throws(EngineError) -> ChildProcess {
        var actions = posix_spawn_file_actions_t()
        posix_spawn_file_actions_init(&actions)
        defer { posix_spawn_file_actions_destroy(&actions) }
        switch output {
        case .ours: break
        case .nowhere:
            for number: Int32 in 0...2 { posix_spawn_file_actions_addopen(&actions, number, "/dev/null", O_RDWR, 0) }
        case .file(let file):
            posix_spawn_file_actions_addopen(&actions, 0, "/dev/null", O_RDONLY, 0)
            for number: Int32 in 1...2 { posix_spawn_file_actions_adddup2(&actions, file, number) }
        }
        var id: pid_t = 0
        let status = withStrings(words) { words in
            withStrings(environment(adding: variables)) { variables in
                withAttributes(hasOwnGroup, signals) { attributes in
                    path.map { posix_spawn(&id, $0, &actions, attributes, words, variables) }
                        ?? posix_spawnp(&id, words[0]!, &actions, attributes, words, variables)
                }
            }
        }
        if status != 0 { throw EngineError(code: -status) }
        return ChildProcess(id: id)
    }

    package func signal(_ number: Int32) { kill(id, number) }

    /// The status of a child that has ended but was reaped by other code.
    package static let unknownStatus: Int32 = -1

    /// Reaps the child if it has ended. Returns its exit status, or 128 plus the signal's number as in shells; nil
    /// while it is running.
    package func collect(waiting: Bool = false) -> Int32? {
        var status: Int32 = 0
        var ended = waitpid(id, &status, waiting ? 0 : WNOHANG)
        while ended < 0, errno == EINTR { ended = waitpid(id, &status, waiting ? 0 : WNOHANG) }
        if ended < 0 { return Self.unknownStatus }
        guard ended == id else { return nil }
        let signal = status & 0x7F
        return signal == 0 ? (status >> 8) & 0xFF : 128 + signal
    }

    private typealias Strings = UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>

    private static func withStrings(_ texts: [[UInt8]], _ body: (Strings) -> Int32) -> Int32 {
        var pointers = texts.map { strdup($0.map { CChar(truncatingIfNeeded: $0) } + [0]) } + [nil]
        defer { for pointer in pointers { free(pointer) } }
        return pointers.withUnsafeMutableBufferPointer { body($0.baseAddress!) }
    }

    /// Resets the signal mask and handlers, because loop threads change them.
    private static func withAttributes(
        _ hasOwnGroup: Bool, _ signals: sigset_t, _ body: (UnsafePointer<posix_spawnattr_t>) -> Int32
    ) -> Int32 {
        var attributes = posix_spawnattr_t()
        posix_spawnattr_init(&attributes)
        defer { posix_spawnattr_destroy(&attributes) }
        var none = sigset_t()
        sigemptyset(&none)
        var signals = signals
        posix_spawnattr_setsigmask(&attributes, &none)
        posix_spawnattr_setsigdefault(&attributes, &signals)
        posix_spawnattr_setpgroup(&attributes, 0)
        let group = hasOwnGroup ? POSIX_SPAWN_SETPGROUP : 0
        posix_spawnattr_setflags(&attributes, Int16(POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF | group))
        return body(&attributes)
    }
}
