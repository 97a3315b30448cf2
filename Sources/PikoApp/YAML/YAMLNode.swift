// SPDX-License-Identifier: MIT
// A YAML document as a tree.

import CYAML
import PikoCore

/// One node of a document and the line where it begins, from 1.
struct YAMLNode {
    enum Content {
        case scalar(String, isQuoted: Bool)
        case sequence([YAMLNode])
        /// Key-value pairs in their original order. Keys may repeat.
        case mapping([Pair])
    }

    typealias Pair = (key: YAMLNode, value: YAMLNode)

    var content: Content
    var line = 1

    static func text(_ text: String) -> YAMLNode { YAMLNode(content: .scalar(text, isQuoted: false)) }

    /// The text of a scalar.
    var text: String? {
        if case .scalar(let text, _) = content { text } else { nil }
    }

    var isNull: Bool {
        if case .scalar(let text, isQuoted: false) = content {
            ["", "~", "null", "Null", "NULL"].contains(text)
        } else {
            false
        }
    }

    subscript(key: String) -> YAMLNode? {
        guard case .mapping(let pairs) = content else { return nil }
        return pairs.first { $0.key.text == key }?.value
    }
}

// MARK: Reading

extension YAMLNode {
    /// Reads the document of a text. Returns nil if the text has none. Further ones are errors, because nothing would
    /// read them; they may be empty.
    static func read(_ text: String) throws(ConfigurationError) -> YAMLNode? {
        let bytes = UnsafeMutableBufferPointer<UInt8>.allocate(capacity: text.utf8.count)
        defer { bytes.deallocate() }
        _ = bytes.initialize(from: text.utf8)
        // libyaml keeps a pointer into the parser, so it needs an address that does not change.
        let parser = UnsafeMutablePointer<yaml_parser_t>.allocate(capacity: 1)
        defer { parser.deallocate() }
        precondition(yaml_parser_initialize(parser) == 1, "no memory for a YAML parser")
        defer { yaml_parser_delete(parser) }
        yaml_parser_set_input_string(parser, bytes.baseAddress, bytes.count)
        // A shorter text cannot have too many values.
        if bytes.count > YAMLComposer.maxTotalValues / 2 {
            try YAMLComposer(parser, text: text).checkValueCount()
            yaml_parser_delete(parser)
            precondition(yaml_parser_initialize(parser) == 1, "no memory for a YAML parser")
            yaml_parser_set_input_string(parser, bytes.baseAddress, bytes.count)
        }
        var composer = YAMLComposer(parser, text: text)
        var found: YAMLNode?
        while let next = try composer.readDocument() {
            if next.isNull, found != nil { continue }
            if let found, !found.isNull {
                throw ConfigurationError("expected one document; another begins here, after ---", line: next.line)
            }
            found = next
        }
        return found
    }
}

// MARK: Writing

extension YAMLNode {
    /// Returns the document in block style. Texts are quoted only if necessary.
    func written() -> String {
        var output: [UInt8] = []
        withUnsafeMutablePointer(to: &output) { output in
            let emitter = UnsafeMutablePointer<yaml_emitter_t>.allocate(capacity: 1)
            defer { emitter.deallocate() }
            precondition(yaml_emitter_initialize(emitter) == 1, "no memory for a YAML emitter")
            defer { yaml_emitter_delete(emitter) }
            yaml_emitter_set_width(emitter, -1)
            yaml_emitter_set_output(
                emitter,
                { context, bytes, count in
                    context!.assumingMemoryBound(to: [UInt8].self).pointee.append(
                        contentsOf: UnsafeBufferPointer(start: bytes, count: count))
                    return 1
                }, output)
            Self.emit(emitter) { yaml_stream_start_event_initialize($0, YAML_UTF8_ENCODING) }
            Self.emit(emitter) { yaml_document_start_event_initialize($0, nil, nil, nil, 1) }
            emit(to: emitter)
            Self.emit(emitter) { yaml_document_end_event_initialize($0, 1) }
            Self.emit(emitter) { yaml_stream_end_event_initialize($0) }
        }
        return String(decoding: output, as: UTF8.self)
    }

    private static func emit(
        _ emitter: UnsafeMutablePointer<yaml_emitter_t>, _ make: (UnsafeMutablePointer<yaml_event_t>) -> Int32
    ) {
        var event = yaml_event_t()
        precondition(make(&event) == 1 && yaml_emitter_emit(emitter, &event) == 1, "no memory for YAML")
    }

    private func emit(to emitter: UnsafeMutablePointer<yaml_emitter_t>) {
        switch content {
        case .scalar(let text, let isQuoted):
            let style =
                isQuoted && Self.readsAsOtherType(text) ? YAML_DOUBLE_QUOTED_SCALAR_STYLE : YAML_ANY_SCALAR_STYLE
            let bytes = Array(text.utf8)
            Self.emit(emitter) { yaml_scalar_event_initialize($0, nil, nil, bytes, Int32(bytes.count), 1, 1, style) }
        case .sequence(let nodes):
            let style = nodes.isEmpty ? YAML_FLOW_SEQUENCE_STYLE : YAML_BLOCK_SEQUENCE_STYLE
            Self.emit(emitter) { yaml_sequence_start_event_initialize($0, nil, nil, 1, style) }
            for node in nodes { node.emit(to: emitter) }
            Self.emit(emitter) { yaml_sequence_end_event_initialize($0) }
        case .mapping(let pairs):
            let style = pairs.isEmpty ? YAML_FLOW_MAPPING_STYLE : YAML_BLOCK_MAPPING_STYLE
            Self.emit(emitter) { yaml_mapping_start_event_initialize($0, nil, nil, 1, style) }
            for pair in pairs {
                pair.key.emit(to: emitter)
                pair.value.emit(to: emitter)
            }
            Self.emit(emitter) { yaml_mapping_end_event_initialize($0) }
        }
    }

    private static let words: Set = [
        "", "~", "null", "yes", "no", "true", "false", "on", "off", "y", "n", "<<", "=", ".nan",
    ]

    /// Whether a YAML 1.1 reader would take the unquoted text for a number, a boolean or null.
    private static func readsAsOtherType(_ text: String) -> Bool {
        let text = text.lowercased()
        if words.contains(text) { return true }
        let digits = text.first == "-" || text.first == "+" ? text.dropFirst() : text[...]
        if digits == ".inf" { return true }
        if digits.hasPrefix("0x") || digits.hasPrefix("0o") || digits.hasPrefix("0b") {
            return digits.dropFirst(2).allSatisfy { $0 == "_" || $0.isHexDigit }
        }
        if digits.contains(":") { return isBase60(digits) }
        let parts = digits.split(separator: "e", maxSplits: 1, omittingEmptySubsequences: false)
        let exponent = parts.count == 2 ? parts[1] : "0"
        return isDecimal(parts[0])
            && isDecimal(exponent.first == "-" || exponent.first == "+" ? exponent.dropFirst() : exponent)
    }

    private static func isDecimal(_ text: Substring) -> Bool {
        text.contains { $0.isASCII && $0.isNumber }
            && text.allSatisfy { $0 == "_" || $0 == "." || ($0.isASCII && $0.isNumber) }
            && text.count { $0 == "." } <= 1
    }

    /// Whether the text is a base 60 number, such as 190:20:30.
    private static func isBase60(_ text: Substring) -> Bool {
        let parts = text.split(separator: ":", omittingEmptySubsequences: false)
        return parts.allSatisfy(isDecimal)
            && parts.dropFirst().allSatisfy { ($0.split(separator: ".").first ?? "").count <= 2 }
    }
}
