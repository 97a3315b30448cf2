// SPDX-License-Identifier: MIT
// Reads configuration files, and explains why one cannot be read. A pipe can be read only once, so its content is
// cached. Main thread.

import PikoEngine
import Synchronization

enum InputFile {
    /// Why a file cannot be read, such as "it is a folder".
    struct Failure: Error { let reason: String }

    /// Maximum size in bytes.
    private static let maxBytes = 16 << 20

    /// The contents of pipes and terminals, by path.
    private static let pipeContents = Mutex<[String: [UInt8]]>([:])

    /// Whether this user was not permitted to read a file. The error for a variable's file arises much later.
    static var wasPermissionDenied: Bool { denial.load(ordering: .relaxed) }
    private static let denial = Atomic<Bool>(false)

    /// Whether the content cannot change any more, because it came from a pipe.
    static func isCachedPipe(_ path: String) -> Bool { pipeContents.withLock { $0[path] != nil } }

    /// Reads a whole file.
    static func read(_ path: String) throws(Failure) -> [UInt8] {
        if let content = pipeContents.withLock({ $0[path] }) { return content }
        let file: OpenFile
        do throws(EngineError) {
            file = try OpenFile(path, mode: .read)
        } catch {
            throw makeReadFailure(error)
        }

        let kind = file.status?.kind
        if kind == .folder { throw Failure(reason: "it is a folder") }
        let content = try readAllBytes(of: file)
        if kind != .regular { pipeContents.withLock { $0[path] = content } }
        return content
    }

    static func readStandardInput() throws(Failure) -> [UInt8] { try readAllBytes(of: .standardInput) }

    private static func readAllBytes(of file: OpenFile) throws(Failure) -> [UInt8] {
        do throws(EngineError) {
            return try file.readToEnd(atMost: maxBytes)
        } catch {
            throw makeReadFailure(error)
        }
    }

    private static func makeReadFailure(_ error: EngineError) -> Failure {
        if error == .accessDenied || error == .notPermitted { denial.store(true, ordering: .relaxed) }
        return switch error {
        case .noSuchFile: Failure(reason: "there is no such file")
        case .accessDenied, .notPermitted: Failure(reason: "permission denied")
        case .limit: Failure(reason: "it has more than \(maxBytes >> 20) MiB")
        default: Failure(reason: error.systemText)
        }
    }
}
