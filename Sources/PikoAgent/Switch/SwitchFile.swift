// SPDX-License-Identifier: MIT
// The file beside an agent's configuration that `piko agent enable` and `disable` write. The agent only reads it. Any
// thread; every call can block.

import PikoCore
import PikoEngine
import PikoRuntime

public struct SwitchFile: Hashable, Sendable {
    /// Why the file cannot be read or changed; one line.
    public struct Failure: Error, Equatable, CustomStringConvertible {
        public let description: String
    }

    private static let maxSize = 4 << 20

    /// The absolute path of the configuration. Links are not resolved: a deployment may point them elsewhere.
    public let configuration: String

    public init(beside configuration: String) {
        let isAbsolute = configuration.hasPrefix("/")
        self.configuration = isAbsolute ? configuration : "\(FileSystem.currentFolder ?? "")/\(configuration)"
    }

    private init(relative configuration: String) { self.configuration = configuration }

    /// Makes the file's folder the working directory, and returns the file by a relative path. No other user can
    /// redirect that path with a link or a rename.
    package func pinningFolder() -> SwitchFile? {
        FileSystem.changeDirectory(to: folder)
        guard FileSystem.isSameFile(".", folder) else { return nil }
        let name = configuration.utf8.split(separator: UInt8(ascii: "/")).last
        return name.map { SwitchFile(relative: "./" + String(decoding: $0, as: UTF8.self)) }
    }

    public var path: String { "\(configuration).switch" }
    public var folder: String {
        String(configuration[...(configuration.lastIndex(of: "/") ?? configuration.startIndex)])
    }

    /// Returns a value that changes with the content, the owner and the mode; nil if there is no file. Needs no file
    /// descriptor.
    func readVersionStamp() throws(Failure) -> [Int]? {
        let status: FileStatus
        do throws(EngineError) {
            status = try FileStatus(of: path)
        } catch {
            // Only a missing file means "no switches". A dangling link is an error, because its target may be back
            // soon.
            if error.isMissingFile, FileSystem.status(of: path, followsLinks: false)?.kind != .link { return nil }
            throw makeReadError(error)
        }

        guard status.kind == .regular, status.size <= Self.maxSize else { throw malformed }
        return [Int(truncatingIfNeeded: status.inode), Int(status.size), Int(status.changedAt)]
    }

    public func read() throws(Failure) -> ListenerEnableOverrides {
        guard try readVersionStamp() != nil else { return ListenerEnableOverrides() }

        let data: [UInt8]
        do throws(EngineError) {
            data = try FileSystem.read(path, atMost: Self.maxSize)
        } catch {
            throw makeReadError(error)
        }

        guard let switches = ListenerEnableOverrides(text: String(decoding: data, as: UTF8.self)) else {
            throw malformed
        }
        return switches
    }

    /// Changes the file under a lock, and returns when the change is on the disk.
    public func update(_ change: (inout ListenerEnableOverrides) -> Void) throws(Failure) {
        do {
            try DurableFile.withLock(on: folder) {
                var switches = try read()
                change(&switches)
                // The file is readable for all, because an installed agent runs as another user.
                try DurableFile.write(Array(switches.text.utf8), to: path, permissions: 0o644)
            }
        } catch let error as DurableFile.Failure {
            let advice: [EngineError: String] = [
                .accessDenied: "; use sudo", .readOnly: "; set 'enabled' of the listener instead",
            ]
            throw Failure(description: "cannot write \(path): \(error.reason.systemText)\(advice[error.reason] ?? "")")
        } catch {
            // Do not replace an unreadable file: that would enable the other listeners.
            throw Failure(description: "\(error); its listeners are disabled until it is corrected or deleted")
        }
    }

    private var malformed: Failure { Failure(description: "cannot read \(path): it is not a switch file") }

    private func makeReadError(_ reason: EngineError) -> Failure {
        Failure(description: "cannot read \(path): \(reason.systemText)")
    }
}

extension WallTimeAndUptime {
    private static let currentBootID = ThisMachine.bootID?.filter { !$0.isWhitespace } ?? ""

    public static var now: WallTimeAndUptime {
        let wall = WallTime(unixMilliseconds: WallTime.now.unixMilliseconds)  // as the file holds it
        return WallTimeAndUptime(wall: wall, bootID: currentBootID, uptime: ThisMachine.uptime)
    }

    /// The wall clock's time, such as 2026-01-31T12:00:00Z.
    public var text: String { ISO8601.format(wall.rounded(.down)) }
}
