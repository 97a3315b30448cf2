// SPDX-License-Identifier: MIT
// Parses the forms of a request target (RFC 9112 3.2) and finds the part to forward. Pure functions over borrowed
// bytes. A gateway sends origin form to its service, so an absolute target is reduced to its path after its authority
// was compared with Host.

/// A request target, split in place.
struct RequestTarget {
    /// From "/" or "?" to the end, as sent. Empty for an absolute target without a path, for CONNECT and for "*".
    private(set) var path: UnsafeRawBufferPointer
    /// The authority of an absolute target or of CONNECT, else nil.
    private(set) var authority: HostValue?
    let form: Form
    /// The port of an authority that names none; empty for CONNECT.
    private(set) var defaultPort: StaticString = ""

    enum Form { case origin, absolute, authority, asterisk }

    init(_ target: UnsafeRawBufferPointer, method: KnownMethod) throws(HeadFault) {
        guard let first = target.first else { throw .badTarget }
        path = UnsafeRawBufferPointer(rebasing: target[0..<0])
        if method == .connect {
            guard let value = HostValue(target), !value.port.isEmpty else { throw .badTarget }
            authority = value
            form = .authority
        } else if first == ByteClass.slash {
            path = target
            form = .origin
        } else if first == UInt8(ascii: "*") {
            guard target.count == 1, method == .options else { throw .badTarget }
            form = .asterisk
        } else {
            let url = URLParts(target)
            guard url.isHTTP || url.isHTTPS, url.target.first != UInt8(ascii: "#"),
                let value = HostValue(UnsafeRawBufferPointer(rebasing: url.authority))
            else { throw .badTarget }
            defaultPort = url.isHTTP ? "80" : "443"
            path = UnsafeRawBufferPointer(rebasing: url.target)
            authority = value
            form = .absolute
        }
    }
}
