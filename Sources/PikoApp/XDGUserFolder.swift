// SPDX-License-Identifier: MIT
// The user's state and configuration folders (XDG Base Directory Specification), and the stored login that commands
// use. Main thread.

import PikoConfig
import PikoCore
import PikoEngine
import Synchronization

enum XDGUserFolder: String {
    case state = "XDG_STATE_HOME"
    case configuration = "XDG_CONFIG_HOME"

    private var defaultPathInHome: String { self == .state ? ".local/state" : ".config" }

    /// The path of piko's folder; nil if the user has no home.
    var path: String? {
        let own = Environment[rawValue] ?? ""
        if own.hasPrefix("/") { return "\(own)/piko" }
        let home = Environment["HOME"] ?? ""
        return home.hasPrefix("/") ? "\(home)/\(defaultPathInHome)/piko" : nil
    }

    static var isRoot: Bool { ThisProcess.isRoot }

    /// The user who has started the command, even through sudo.
    static var userName: String {
        if let name = ConfigurationVariables.environmentValue(of: "SUDO_USER"), !name.isEmpty { return name }
        return ThisProcess.userName ?? String(ThisProcess.userID)
    }

    /// The folder of the inspectors' secrets, which is created if it is missing; nil if nothing can be written there.
    static var inspectors: String? { state.path.map { "\($0)/inspect" }.flatMap { create($0) ? $0 : nil } }

    /// Creates a folder and its parents if they are missing. Returns whether the folder is writable.
    static func create(_ path: String) -> Bool {
        var folder = path.hasPrefix("/") ? "" : "."
        for part in path.split(separator: "/") {
            folder += "/\(part)"
            // Ignore errors, because the parents usually exist already. The final check detects a real failure.
            _ = try? FileSystem.createFolder(folder)
        }
        return FileSystem.isWritable(path)
    }
}

extension SavedLogin {
    /// The file of `piko login`; nil if the user has no home.
    static var path: String? { XDGUserFolder.configuration.path.map { "\($0)/login" } }

    /// Where `piko login` keeps a copy of the CA bundle for a server.
    static func caPath(of url: ConfiguredURL) -> String? {
        XDGUserFolder.configuration.path.map { "\($0)/ca-\(url.host)-\(url.port).pem" }
    }

    /// The user's logins, the most recent one first.
    static var all: [SavedLogin] {
        path.flatMap { FileSystem.contentsIfReadable(of: $0) }.map { parseFile(String(decoding: $0, as: UTF8.self)) }
            ?? []
    }

    /// The same without saved tokens.
    static var ofSSO: [SavedLogin] { all.filter { $0.port == nil } }

    /// The newest login for this process's server. The first read pins that server, even if the user then logs in to
    /// another one. After a logout, the command keeps the login that it read last.
    fileprivate static func current(among all: [SavedLogin]) -> SavedLogin? {
        first.withLock { first in
            first = all.first { first == nil || $0.url == first?.url } ?? first
            return first
        }
    }

    private static let first = Mutex<SavedLogin?>(nil)
}

extension Loaded {
    /// Uses the user's login if the command line has no token. The login's server is the default URL, and the login is
    /// never sent to another server.
    mutating func applySavedLoginIfNoToken<Connect: ServerConnectionSettings>(
        for part: WritableKeyPath<Configuration, Connect>
    ) {
        let all: [SavedLogin] = SavedLogin.all.filter { $0.serves(Connect.port) }
        guard let path = SavedLogin.path, let last = SavedLogin.current(among: all),
            configuration[keyPath: part].token.isEmpty, configuration[keyPath: part].tokenFile.isEmpty
        else { return }

        let isGiven = setsURL(part)
        let url = configuration[keyPath: part].url
        let match: SavedLogin? = SavedLogin.select(from: all, for: url) ?? all.first { url.isSubdomain(of: $0.url) }
        let own = isGiven ? match ?? last : last
        // Use the login's URL if the user has given none. A client may also give the URL of an endpoint, which is a
        // subdomain of the server's URL, and that is replaced too. An agent keeps such a subdomain, because it may be
        // the address of the upstream port.
        if !isGiven || Connect.port == .proxy && configuration[keyPath: part].url.isSubdomain(of: own.url) {
            configuration[keyPath: part].url = Connect.port == .proxy ? own.url : own.agents
        }

        guard own.mayBeSent(to: configuration[keyPath: part].url) else { return }
        configuration[keyPath: part].loginFile = path
        configuration[keyPath: part].tls.trust(own)
    }

    /// Whether the user has set `connect.url`. It applies the file to a copy with an invalid port, because a comparison
    /// with the default would miss a file that sets the default URL.
    func setsURL(_ part: WritableKeyPath<Configuration, some ServerConnectionSettings>) -> Bool {
        if settings.contains(where: { $0.path == "connect.url" }) { return true }

        var other = configuration
        other[keyPath: part].url.port = 0
        readFile(&other)
        return other[keyPath: part].url.port != 0
    }
}

extension StatusConfiguration {
    /// Uses the user's login if the command line has no token. An admin port on this machine, which may be an SSH
    /// tunnel, gets the most recent login. Another host gets a login only if the user has logged in there.
    mutating func applySavedLoginIfNoToken() {
        guard token.isEmpty, tokenFile.isEmpty else { return }
        let all = SavedLogin.ofSSO
        let own = SavedLogin.select(from: all, for: url)
        token = (own ?? (url.isOnThisMachine ? all.first : nil))?.login ?? ""
        if let own { tls.trust(own) }
    }
}

extension ClientTLSConfiguration {
    /// Uses the CA bundle that `piko login` saved for a server, unless a CA bundle or a pin is configured already.
    mutating func trustCA(ofLoginAt url: ConfiguredURL) {
        guard rootCAs.isEmpty, pin == nil, let path = SavedLogin.caPath(of: url) else { return }
        if FileSystem.exists(path) { rootCAs = path }
    }

    /// The same, but the login's pin comes first.
    mutating func trust(_ login: SavedLogin) {
        if rootCAs.isEmpty, pin == nil { pin = login.pin }
        trustCA(ofLoginAt: login.url)
    }
}
