// SPDX-License-Identifier: MIT
// The location of a JSON Web Key Set, parsed from the URL in `auth.jwks.endpoint`. A plain value.

/// A file or an HTTP resource.
public enum KeySetLocation: Equatable, Sendable {
    case file(path: String)
    /// `target`: the path and query to request, beginning with a slash.
    case page(ConfiguredURL, target: String)

    /// Parses an `http`, `https` or `file` URL. Returns nil for anything else, for a URL with a user or fragment, and
    /// for a file on another host.
    public init?(_ text: String) {
        guard text.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F && $0 != UInt8(ascii: "#") }) else { return nil }
        let parts = URLParts(text)
        let scheme = parts.scheme?.lowercased()
        if scheme == "file" {
            let (host, target) = (parts.authority, parts.target)
            guard host.isEmpty || host == "localhost", target.count > 1, target.hasPrefix("/") else { return nil }
            guard let bytes = PercentEncoding.decode(target.utf8), !bytes.contains(0),
                let path = String(validating: bytes, as: UTF8.self)
            else { return nil }
            self = .file(path: path)
            return
        }
        guard scheme == "http" || scheme == "https", let url = ConfiguredURL(parts.origin) else { return nil }
        self = .page(url, target: parts.requestTarget)
    }

    /// Where a redirect leads. Returns nil if that is less protected: a file, `http` after `https`, or `http` to
    /// another machine after this one.
    /// - Parameter location: the value of the Location field, which may be relative.
    public func following(redirect location: String) -> Self? {
        guard case .page(let url, let target) = self else { return nil }
        let reference = String(location.prefix { $0 != "#" })
        let path = target.prefix { $0 != "?" }
        let text: String =
            switch reference.first {
            case "/": (reference.hasPrefix("//") ? "\(url.scheme.rawValue):" : url.description) + reference
            case "?": "\(url)\(path)\(reference)"
            case _ where reference.prefix(while: { $0 != "/" && $0 != "?" }).contains(":"): reference
            default: "\(url)\(path[...(path.lastIndex(of: "/") ?? path.startIndex)])\(reference)"
            }

        guard let next = Self(text), case .page(let nextURL, _) = next else { return nil }
        let isProtected = nextURL.scheme == .https || url.scheme == .http && (url.isReadable || !nextURL.isReadable)
        return isProtected ? next : nil
    }
}
