// SPDX-License-Identifier: MIT
// Finds Unix sockets whose listener would make the command's connections on another network, such as ssh's
// ControlMaster, a tmux server or a running browser. Loop-confined.

import PikoEngine
import PikoRuntime

struct OutsideListenerCheck {
    /// Many programs share these, with a version behind the name. git's daemons keep credentials or watch files.
    private static let interpreters: Set<Substring> = [
        "python", "pypy", "node", "nodejs", "deno", "bun", "java", "dotnet", "mono", "ruby", "perl", "php", "php-fpm",
        "lua", "luajit", "beam.smp", "R", "julia", "pwsh", "sh", "bash", "dash", "zsh", "busybox", "git",
    ]
    /// Any job may have started these, and they carry no connections.
    private static let keyAgents: Set<String> = ["ssh-agent", "gpg-agent", "keyboxd", "git"]

    /// By the caller's program and the socket's identity. A search visits all processes.
    private var allowed: RecentValues<String, FileStatus?> = RecentValues(capacity: 1024)

    /// - Parameter file: the status of the socket file; nil for an abstract socket.
    mutating func hasHelper(at path: String, file: FileStatus?, calledBy caller: RunningProcess) -> Bool {
        let program: String = SocketInterceptor.program(of: caller) ?? ""
        // Another job can bind the same abstract name later.
        let key: String = "\(program) \(path) \(file == nil ? SystemSocket.identity(ofAbstractName: path) : 0)"
        if allowed[key] == .some(file) { return false }

        func listens(_ process: RunningProcess, among sockets: [RunningProcess.ListeningSocket]) -> Bool {
            sockets.contains {
                guard case .unix(let name) = $0 else { return false }
                // The path ends before a NUL, which the system shows as "@".
                guard let file else { return name == path || name.hasPrefix("\(path)@") }
                // ssh listens on a temporary name with a random suffix, and then links it.
                return [name, String(name[..<(name.lastIndex(of: ".") ?? name.endIndex)])].contains {
                    let other: FileStatus? = FileSystem.status(of: process.pathFromThisProcess($0))
                    return other?.device == file.device && other?.inode == file.inode
                }
            }
        }

        // No search finds a ControlMaster in another container, so it must be found inside this command.
        if file != nil, program.hasSuffix("/ssh"), Self.isControlMaster(at: caller.pathFromThisProcess(path)) {
            func isInside() -> Bool {
                let own: [RunningProcess] = RunningProcess.all.filter {
                    SocketInterceptor.program(of: $0) == program && Self.ancestors(of: $0).contains(Self.own)
                }
                let sockets = RunningProcess.listeningSockets(of: own).visible
                return own.contains { listens($0, among: sockets) }
            }
            // A new master forks into the background once, perhaps during the first search.
            guard isInside() || isInside() else { return true }
        }

        // The second search finds a helper that has forked into the background during the first.
        var searched: Set<RunningProcess> = []
        for _ in 0..<2 {
            let suspects: Set<RunningProcess> = Self.suspects(for: program).subtracting(searched)
            if suspects.isEmpty { break }
            searched.formUnion(suspects)
            let sockets = RunningProcess.listeningSockets(of: Array(suspects)).visible
            if suspects.contains(where: { listens($0, among: sockets) }) { return true }
        }
        allowed[key] = .some(file)
        return false
    }

    /// ssh binds its socket to the path with a dot and 16 random letters or digits.
    private static func isControlMaster(at path: String) -> Bool {
        guard let name = SocketInterceptor.boundName(ofListenerAt: path), let dot = name.lastIndex(of: ".") else {
            return false
        }
        let suffix: Substring = name[dot...].dropFirst()
        return suffix.count == 16 && suffix.allSatisfy { $0.isLetter || $0.isNumber }
    }

    private static var own: RunningProcess { RunningProcess(id: ThisProcess.id) }

    private static func ancestors(of process: RunningProcess) -> some Sequence<RunningProcess> {
        sequence(first: process) { $0.parentID.flatMap { $0 > 0 ? RunningProcess(id: $0) : nil } }.dropFirst()
    }

    /// The processes under another forward, and those outside this command that run the program.
    private static func suspects(for program: String) -> Set<RunningProcess> {
        let forwards: Set<RunningProcess> = Set(
            RunningProcess.all(running: "forward").filter {
                $0.arguments.prefix { $0 != Array("--".utf8) }.contains(Array("network".utf8))
            })
        var name: Substring = program.split(separator: "/").last ?? ""
        while name.last?.isNumber == true || name.last == "." { name.removeLast() }
        // `piko forward status` asks the forwards themselves.
        let isShared: Bool = interpreters.contains(name) || program == SocketInterceptor.program(of: own)

        return Set(
            RunningProcess.all.filter { process in
                let runsProgram: Bool = !isShared && SocketInterceptor.program(of: process) == program
                guard runsProgram || forwards.contains(where: { $0 != own }) else { return false }

                // A forward adopts the orphans of its command.
                guard let forward = ancestors(of: process).first(where: { $0 == own || forwards.contains($0) }) else {
                    return runsProgram
                }
                return forward != own && !keyAgents.contains(process.name ?? "")
            })
    }
}
