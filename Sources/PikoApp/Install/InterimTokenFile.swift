// SPDX-License-Identifier: MIT
// Keeps a new token from the previous process of a service whose URL or pin `install` changes. Main thread, as root.

import PikoCore
import PikoDevices
import PikoEngine

/// A process reads its token file at each dial, but its URL and pin only at the start. So the previous process would
/// send the new token to the old server, or to a leaked key. It cannot be stopped first, because its tunnel may carry
/// the shell that runs `install`. The new process therefore starts with a token file of another name. When the previous
/// one has exited, the token moves to the usual name, which scripts may overwrite, and a symlink takes its place.
struct InterimTokenFile {
    private let files: InstalledDeviceIdentityFiles
    private let configurationFile: String
    let path: String

    /// Waits for process $1, and then moves the token from $2 to $3, unless the configuration $4 no longer names $2.
    /// It ignores SIGTERM, so that it finishes before a reboot. The lock on folder $5 serializes two runs.
    /// A device can write to that folder, so no step follows a symlink.
    private static let script: String = """
        trap '' TERM
        while [ "$1" != 0 ] && kill -0 "$1" 2>/dev/null; do sleep 1; done
        [ -d "$5" ] && exec 9<"$5" || exit 0
        flock 9 || exit
        if grep -qF "$2" "$4" && [ ! -L "$2" ]; then ln -fT "$2" "$3" || exit; fi
        ln -sfT "$3" "$2"
        """

    /// Returns nil if the URL and the pin stay, and no earlier change can be pending.
    init?(for service: InstalledService, files: InstalledDeviceIdentityFiles, new: YAMLNode?) {
        let prefix: String = "\(files.folder)/\(DeviceIdentityFile.interimPrefix)"
        let isMoved: Bool = ["connect.url", "connect.tls.pin"].contains {
            service.storedText(at: $0) != new?.value(at: $0)?.text ?? ""
        }
        guard service.exists, isMoved || service.storedText(at: "connect.token_file").hasPrefix(prefix) else {
            return nil
        }

        self.files = files
        configurationFile = service.file
        path = "\(prefix)\(WallTime.now.unixMicroseconds)"
    }

    /// Returns a configuration with the interim file instead of the usual one.
    func applied(to text: String) -> String { text.replacing(files.tokenFile, with: path) }

    /// Leaves the move to systemd, because `install` may end before `process`. If that fails, the interim file works.
    func scheduleMove(after process: Int) {
        // The default description is the script, whose line breaks make the job's unit unreadable.
        let job: [String] = ["systemd-run", "--quiet", "--no-block", "--description=Move the new token of piko"]
        _ = SystemCommand.runCapturingOutput(job + command(after: process))
    }

    /// Returns whether the token has its usual name.
    func move() -> Bool { SystemCommand.runCapturingOutput(command(after: 0)) != nil }

    private func command(after process: Int) -> [String] {
        ["sh", "-c", Self.script, "sh", "\(process)", path, files.tokenFile, configurationFile, files.folder]
    }
}
