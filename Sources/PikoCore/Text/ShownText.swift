// SPDX-License-Identifier: MIT
// Makes a user's text safe for errors and logs by removing the secrets that a URL may contain, even if it is malformed.
// Pure.

/// Masks secrets in texts.
public enum ShownText {
    /// What is shown instead of a secret.
    package static let mask = "[redacted]"

    /// Returns the text without a URL's user, password, query and fragment (RFC 3986 3). An unencoded password may
    /// contain any of "/?#@", so everything before the last "@" is removed.
    public static func masked(_ text: String) -> String {
        // The "@" of a Unix socket follows no password.
        if text.hasPrefix("unix:@") || HostPort(socket: text) != nil { return text }

        let parts = URLParts(text)
        let scheme = parts.scheme
        var rest = parts.afterScheme
        var shown = String(parts.beforeAuthority)
        if let at = rest.lastIndex(of: "@"), scheme != nil || rest[..<at].contains(":") {
            shown += mask
            rest = rest[at...]
        }
        guard let query = rest.firstIndex(where: { $0 == "?" || $0 == "#" }),
            scheme != nil || rest[query...].contains("=")
        else {
            return shown + rest
        }
        return shown + rest[...query] + mask
    }
}

extension ShownText {
    /// Whether a value looks like a key, a token or a generated secret.
    static func mayBeSecret(_ text: String) -> Bool {
        if text.contains("-----BEGIN") || text.contains("eyJ") && text.count(where: { $0 == "." }) >= 2 { return true }
        // A pin is public.
        if isAbsolutePath(text) || text.hasPrefix("sha256/") { return false }
        // A path has dots or short names. Base64 has neither.
        let isBase64 = text.contains(where: \.isUppercase) && text.contains(where: \.isLowercase) && !text.contains(".")
        let isRandom = { (run: Substring) in
            run.count >= 20 && run.contains(where: \.isNumber) && run.contains(where: \.isLetter)
        }
        if text.contains("/"), !isBase64 { return false }
        let separators = isBase64 ? "+/=_-" : ""
        return text.split { !($0.isASCII && ($0.isLetter || $0.isNumber) || separators.contains($0)) }
            .contains(where: isRandom)
    }

    /// Base64 can also begin with a slash, but two in five of its characters are capitals.
    private static func isAbsolutePath(_ text: String) -> Bool {
        guard text.hasPrefix("/") || text.hasPrefix("~/"), !text.contains("+"), !text.contains("=") else {
            return false
        }
        return text.count(where: { $0 == "/" }) >= 2 && text.count(where: \.isUppercase) * 5 < text.count
    }

    /// Returns a value for an error, or a mask if it may be a secret.
    public static func value(_ text: String) -> String {
        let shown = masked(text)
        return mayBeSecret(shown) ? mask : shown
    }

    /// Returns the path of a file with a key or a token for an error. Users put the secret itself there, and a secret
    /// can be any text. So only what looks like a path is shown.
    public static func secretFile(_ path: String) -> String {
        let isPath = path.utf8.count < 8 || path.contains("/") || path.contains(".")
        return isPath ? value(path) : mask
    }
}
