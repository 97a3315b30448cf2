// SPDX-License-Identifier: MIT
// Keeps a new token from the previous process of a service whose URL or pin `install` changes. Main thread, as root.

import PikoCore
import PikoEngine

/// A process reads its token file at each dial, but its URL and pin only at the start. So the previous process would
/// send the new token to the old server, or to a leaked key. Stopping it first is no option, because its tunnel may
/// carry the shell that runs `install`. The new process therefore starts with a token file of another name. When the
/// previous one has exited, the token moves to the usual name, which scripts may overwrite. If `install` dies in
/// between, the service keeps working with the interim file.
struct InterimTokenFile {
    private let folder: String
    private let usual: String
    private let name: String = "\(prefix)\(WallTime.now.unixMicroseconds)"

    private static let prefix: String = "interim-token-"

    /// Returns nil if the URL and the pin stay.
    init?(for files: InstalledDeviceIdentityFiles, from old: YAMLNode?, to new: YAMLNode?) {
        let paths: [String] = ["connect.url", "connect.tls.pin"]
        guard let old, paths.contains(where: { old.value(at: $0)?.text != new?.value(at: $0)?.text }) else {
            return nil
        }

        folder = files.folder
        usual = files.tokenFile
    }

    private var path: String { "\(folder)/\(name)" }

    /// Returns a path or a configuration with the interim file instead of the usual one.
    func applied(to text: String) -> String { text.replacing(usual, with: path) }

    /// Leaves a symlink for the new process, and removes those of earlier processes.
    func moveToUsualName() throws {
        try SystemCommand.run(["install", "-g", "piko", "-m", "640", path, usual])
        try SystemCommand.run(["ln", "-sf", usual, path])

        for other in try FileSystem.listNames(in: folder) where other.hasPrefix(Self.prefix) && other != name {
            try SystemCommand.run(["rm", "--", "\(folder)/\(other)"])
        }
    }

    /// Leaves the move to systemd, because the shell may end with the previous process. A later `install` cancels it.
    func moveToUsualName(afterRestartOf service: InstalledService) {
        let script: String = #"if grep -qF "$1" "$3"; then install -g piko -m 640 "$1" "$2" && ln -sf "$2" "$1"; fi"#
        let job: [String] = ["systemd-run", "--quiet", "--no-block", "--property", "After=\(service.unit).service"]
        if SystemCommand.runCapturingOutput(job + ["sh", "-c", script, "sh", path, usual, service.file]) == nil {
            print("systemd-run failed, so the token file stays \(path)")
        }
    }
}
