// SPDX-License-Identifier: MIT
// The headers with which web frameworks override the method or the path of a request. Pure.

/// Some ingresses, such as Azure Application Gateway and SWAG, repeat the request's own method or URL in such a header.
/// That overrides nothing, so it is no reason to refuse the request.
enum OverrideHeader {
    case method
    case path
    /// The second path of a WebDAV request.
    case destination

    init?(name: UnsafeRawBufferPointer) {
        // Spares most headers the allocation.
        guard let first = name.first, "xXdD".utf8.contains(first) else { return nil }

        switch String(decoding: name.map(KnownField.folded), as: UTF8.self) {
        case "x-http-method-override", "x-http-method", "x-method-override", "x-original-method", "x-forwarded-method":
            self = .method
        case "x-original-url", "x-original-uri", "x-rewrite-url", "x-override-url", "x-forwarded-uri",
            "x-http-destinationurl":
            self = .path
        case "destination": self = .destination
        default: return nil
        }
    }

    /// Whether the value is the request's own method, target or absolute URL, byte for byte.
    func isRepeat(_ value: UnsafeRawBufferPointer, of head: RequestHead) -> Bool {
        switch self {
        case .method: return value.elementsEqual(head.method)
        case .destination: return false
        case .path:
            let target: UnsafeRawBufferPointer = head.pathAndQuery
            guard target.first == ByteClass.slash, value.suffix(target.count).elementsEqual(target) else {
                return false
            }

            let origin: [UInt8] = Array(value.dropLast(target.count))
            guard !origin.isEmpty, let host = head.host, !host.isEmpty else { return origin.isEmpty }
            return origin == Array("https://".utf8) + host || origin == Array("http://".utf8) + host
        }
    }
}

extension RequestHead {
    /// The name of the first header that overrides the method or the path with another one.
    public var overridingHeader: UnsafeRawBufferPointer? {
        let all = (0..<fields.count).lazy.map { self.fields[$0] }
        return all.first { OverrideHeader(name: $0.name)?.isRepeat($0.value, of: self) == false }?.name
    }
}
