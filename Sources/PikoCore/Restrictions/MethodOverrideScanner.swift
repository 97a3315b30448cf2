// SPDX-License-Identifier: MIT
// Finds parameters with which web frameworks override the method or the path of a request, such as `_method=DELETE`,
// in a query or in the body of a form. Pure.

public enum MethodOverrideScanner {
    /// Maximum size of a form in bytes. The whole form is buffered and checked before any of it is forwarded.
    public static let maxLength = 32 * 1024

    public enum Verdict: Equatable, Sendable {
        case absent
        /// The form has an override.
        case possible
        /// The form is chunked, compressed or too large.
        case unscannable
        case needsMore
    }

    /// - Parameter body: the bytes of the body that have arrived so far.
    public static func scanForm(on head: RequestHead, body: UnsafeRawBufferPointer) -> Verdict {
        guard head.traits.method == .post, head.traits.framing != .empty, mayHaveFormContentType(head.fields) else {
            return .absent
        }
        guard case .length(let length) = head.traits.framing, length <= UInt64(maxLength),
            head.fields.value(of: .contentEncoding) == nil
        else { return .unscannable }
        guard body.count >= Int(length) else { return .needsMore }

        let form = body[..<Int(length)]
        let isFound =
            containsMethodOverrideWord(Array(form)) || hasOverride(inParameters: form)
            || hasOverride(inMultipart: form.map(TokenList.lower))
        return isFound ? .possible : .absent
    }

    /// Whether the text contains `_method` as a whole word, raw or percent-decoded. The whole text is searched, because
    /// frameworks take parameter names from many places: Rack, for example, reads `Content-ID` and strips brackets.
    private static func containsMethodOverrideWord(_ raw: [UInt8]) -> Bool {
        let word = Array("_method".utf8)
        let decoded = PercentEncoding.decodeLeniently(raw)
        let twice = PercentEncoding.decodeLeniently(decoded)
        // Remove backslashes and zero bytes: a quoted string can escape any letter, and UTF-16 has a zero beside each
        // one.
        let unescaped = twice.filter { $0 != UInt8(ascii: "\\") && $0 != 0 }

        return Set([raw, decoded, twice, unescaped]).contains { text in
            text.split(whereSeparator: isWordSeparator).contains {
                $0.count == word.count && $0.map(TokenList.lower) == word
            }
        }
    }

    private static func isWordSeparator(_ byte: UInt8) -> Bool {
        byte != UInt8(ascii: "_") && KnownField.folded(byte) == UInt8(ascii: "-")
    }

    /// Whether a service may parse the body as a form. This includes a body without a Content-Type, which Rack reads as
    /// one.
    private static func mayHaveFormContentType(_ fields: HeadFields) -> Bool {
        let types = (0..<fields.count).filter { fields.memory.fields[$0].known == .contentType }
            .map { String(decoding: fields[$0].value.map(TokenList.lower), as: UTF8.self) }
        return types.isEmpty
            || types.contains { type in
                type.prefix { $0 != ";" && $0 != "," }.allSatisfy(\.isWhitespace)
                    || type.firstRange(of: "urlencoded") != nil || type.firstRange(of: "multipart/") != nil
            }
    }

    static func hasOverride(inParameters parameters: Slice<UnsafeRawBufferPointer>) -> Bool {
        parameters.split { $0 == UInt8(ascii: "&") || $0 == UInt8(ascii: ";") }
            .contains { isOverride(name: Array($0.prefix { $0 != UInt8(ascii: "=") })) }
    }

    /// Looks at the `name` parameters of a multipart body in lower case. Parsers differ in how they find its parts, so
    /// this reads all of it.
    private static func hasOverride(inMultipart parts: [UInt8]) -> Bool {
        parts.split { $0 == UInt8(ascii: ";") || $0 == ByteClass.lineFeed }.contains { piece in
            let text = piece.drop { $0 <= 0x20 }
            if text.starts(with: "name*".utf8) { return true }
            let value = text.dropFirst(4).drop { $0 <= 0x20 }
            guard text.starts(with: "name".utf8), value.first == UInt8(ascii: "=") else { return false }
            let name = value.dropFirst().drop { $0 <= 0x20 || $0 == 0x22 || $0 == 0x27 }
            return isOverride(name: Array(name.prefix { $0 != 0x22 && $0 != 0x27 }).filter { $0 != 0x5C })
        }
    }

    /// Parameter names that override the method or path, in lower case and without punctuation.
    private static let overrides: Set<String> = [
        "xhttpmethodoverride", "xhttpmethod", "xmethodoverride", "httpmethodoverride", "methodoverride", "httpmethod",
        "restroute",
    ]
    /// Names that override only after punctuation, as in `_method`. PHP reads a dot or a space as an underscore.
    private static let reserved: Set<String> = ["method", "url", "path", "route"]

    private static func isOverride(name sent: [UInt8]) -> Bool {
        let decoded = PercentEncoding.decodeLeniently(PercentEncoding.decodeLeniently(sent))
        let name = decoded.drop { $0 == UInt8(ascii: "[") }.prefix { $0 != 0 && $0 != UInt8(ascii: "[") }
            .map(KnownField.folded)
        let letters = String(decoding: name.filter { $0 != UInt8(ascii: "-") }, as: UTF8.self)
        let isMarked = decoded.first.map(KnownField.folded) == UInt8(ascii: "-")
        return overrides.contains(letters) || isMarked && reserved.contains(letters)
            || containsMethodOverrideWord(sent)
    }
}
