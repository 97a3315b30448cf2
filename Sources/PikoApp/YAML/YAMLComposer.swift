// SPDX-License-Identifier: MIT
// Builds YAML trees from libyaml's parser events. libyaml's own loader is not used, because it reads a whole document
// first, which takes quadratic time for deep nesting and many aliases. This composer stops as soon as a limit is
// exceeded, and an alias shares the tree of its anchor.

import CYAML
import PikoCore

#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

struct YAMLComposer {
    private static let maxDepth = 100
    /// Maximum number of values with aliases expanded, plus one for each byte of the file. Without a limit, aliases
    /// could expand a short file into a huge tree.
    private static let maxValues = 100_000
    /// Maximum number of values of any file. Each takes a few hundred bytes while the file is read.
    static let maxTotalValues = 500_000
    /// Maximum size of all scalars, with aliases expanded.
    private static let maxBytes = 16 << 20
    /// Maximum total length of the keys on the path to a value. It is limited because each error and warning prints
    /// that path.
    private static let maxPath = 1_024

    /// A tree, and its size with all aliases expanded.
    private struct NodeWithExpandedSize {
        var node: YAMLNode
        var values = 1
        var bytes = 0
        var height = 0
        var path = 0

        mutating func addSize(of child: NodeWithExpandedSize, keyLength key: Int = 0) {
            values += child.values
            bytes += child.bytes
            height = max(height, child.height + 1)
            path = max(path, child.path + key)
        }
    }

    private struct Event {
        let type: yaml_event_type_t
        let line: Int
        var anchor: String?
        var tag: String?
        var text = ""
        var isQuoted = false
    }

    private let parser: UnsafeMutablePointer<yaml_parser_t>
    private let text: String
    private var anchors: [String: NodeWithExpandedSize] = [:]
    private var values = 0
    private var bytes = 0

    /// - Parameter text: the input of the parser.
    init(_ parser: UnsafeMutablePointer<yaml_parser_t>, text: String) {
        self.parser = parser
        self.text = text
    }

    /// Reads the next document. Returns nil at the end of the text.
    mutating func readDocument() throws(ConfigurationError) -> YAMLNode? {
        var event = try nextEvent()
        while event.type == YAML_STREAM_START_EVENT || event.type == YAML_DOCUMENT_END_EVENT { event = try nextEvent() }
        guard event.type == YAML_DOCUMENT_START_EVENT else { return nil }
        anchors = [:]
        return try readSubtree(startingWith: try nextEvent(), depth: 0).node
    }

    /// Reads to the end of the text without building a tree, so that too many values take no memory. Other errors are
    /// left to `readDocument`.
    func checkValueCount() throws(ConfigurationError) {
        var (count, depth) = (0, 0)
        var event = yaml_event_t()
        while depth <= Self.maxDepth, yaml_parser_parse(parser, &event) == 1 {
            let type = event.type
            yaml_event_delete(&event)
            switch type {
            case YAML_STREAM_END_EVENT: return
            case YAML_SEQUENCE_START_EVENT, YAML_MAPPING_START_EVENT: (count, depth) = (count + 1, depth + 1)
            case YAML_SEQUENCE_END_EVENT, YAML_MAPPING_END_EVENT: depth -= 1
            case YAML_SCALAR_EVENT, YAML_ALIAS_EVENT: count += 1
            default: break
            }
            guard count <= Self.maxTotalValues else {
                throw ConfigurationError("expected a file of fewer values; the limit is \(Self.maxTotalValues)")
            }
        }
    }

    // MARK: Events

    private func nextEvent() throws(ConfigurationError) -> Event {
        func string(_ bytes: UnsafeMutablePointer<yaml_char_t>?) -> String? { bytes.map { String(cString: $0) } }
        var raw = yaml_event_t()
        guard yaml_parser_parse(parser, &raw) == 1 else { throw syntaxError }
        defer { yaml_event_delete(&raw) }

        var event = Event(type: raw.type, line: Int(raw.start_mark.line) + 1)
        switch raw.type {
        case YAML_ALIAS_EVENT: event.anchor = string(raw.data.alias.anchor)
        case YAML_SEQUENCE_START_EVENT:
            event.anchor = string(raw.data.sequence_start.anchor)
            event.tag = string(raw.data.sequence_start.tag)
        case YAML_MAPPING_START_EVENT:
            event.anchor = string(raw.data.mapping_start.anchor)
            event.tag = string(raw.data.mapping_start.tag)
        case YAML_SCALAR_EVENT:
            let scalar = raw.data.scalar
            event.anchor = string(scalar.anchor)
            event.tag = string(scalar.tag)
            event.text = String(decoding: UnsafeBufferPointer(start: scalar.value, count: scalar.length), as: UTF8.self)
            event.isQuoted = scalar.style != YAML_PLAIN_SCALAR_STYLE
        default: break
        }
        return event
    }

    private var syntaxError: ConfigurationError {
        let state = parser.pointee
        let problem = state.problem.map { String(cString: $0) } ?? "unreadable"
        guard state.error == YAML_SCANNER_ERROR || state.error == YAML_PARSER_ERROR else {
            return ConfigurationError("not YAML: \(problem)")
        }
        // YAML reads an unquoted *.corp:22 as an alias.
        let isAlias = state.context.map { String(cString: $0) } == "while scanning an alias"
        let advice = isAlias ? "; quote a value that begins with *" : ""
        return makeSyntaxError(problem + advice, line: Int(state.problem_mark.line) + 1)
    }

    private func makeSyntaxError(_ problem: String, line: Int) -> ConfigurationError {
        TextFileDecoding.diagnoseSyntaxError(in: text, lines: 1...line, allowsTabs: parser.pointee.flow_level > 0)
            ?? ConfigurationError("not YAML: \(problem)", line: line)
    }

    // MARK: Nodes

    private mutating func readSubtree(startingWith event: Event, depth: Int) throws(ConfigurationError)
        -> NodeWithExpandedSize
    {
        guard event.type != YAML_ALIAS_EVENT else {
            guard let tree = anchors[event.anchor ?? ""] else {
                throw makeSyntaxError("found undefined alias", line: event.line)
            }
            try chargeAgainstLimits(tree, depth: depth, line: event.line)
            return tree
        }

        assert(depth <= Self.maxDepth, "the parent has checked the depth")
        var tree = NodeWithExpandedSize(
            node: YAMLNode(content: .sequence([]), line: event.line), bytes: event.text.utf8.count)
        try chargeAgainstLimits(tree, depth: depth, line: event.line)

        let tag = try Self.parseStandardTag(of: event)
        switch event.type {
        case YAML_SEQUENCE_START_EVENT: try readElements(of: &tree, depth: depth + 1)
        case YAML_MAPPING_START_EVENT: try readPairs(of: &tree, depth: depth + 1)
        default: tree.node.content = try Self.scalarContent(of: event, isBinary: tag == "binary")
        }
        if let anchor = event.anchor { anchors[anchor] = tree }
        return tree
    }

    private mutating func chargeAgainstLimits(_ tree: NodeWithExpandedSize, depth: Int, line: Int)
        throws(ConfigurationError)
    {
        values += tree.values
        bytes += tree.bytes

        guard depth + tree.height < Self.maxDepth else {
            throw ConfigurationError("expected a file of fewer levels; the limit is \(Self.maxDepth)", line: line)
        }
        let maxValues = min(Self.maxValues + text.utf8.count, Self.maxTotalValues)
        guard values <= maxValues else {
            throw ConfigurationError(
                "expected a file of fewer values; its aliases expand it to more than \(maxValues)", line: line)
        }
        guard bytes <= Self.maxBytes else {
            throw ConfigurationError(
                "expected a file of less text; its aliases expand it to more than \(Self.maxBytes >> 20) MiB",
                line: line)
        }
    }

    private mutating func readElements(of tree: inout NodeWithExpandedSize, depth: Int) throws(ConfigurationError) {
        var nodes: [YAMLNode] = []
        while case let event = try nextEvent(), event.type != YAML_SEQUENCE_END_EVENT {
            let element = try readSubtree(startingWith: event, depth: depth)
            tree.addSize(of: element)
            nodes.append(element.node)
        }
        tree.node.content = .sequence(nodes)
    }

    /// Reads the pairs of a mapping. The merge key `<<` adds the pairs of other mappings, except for keys that this
    /// mapping has already (https://yaml.org/type/merge.html).
    private mutating func readPairs(of tree: inout NodeWithExpandedSize, depth: Int) throws(ConfigurationError) {
        var pairs: [YAMLNode.Pair] = []
        var merged: [YAMLNode.Pair] = []
        while case let event = try nextEvent(), event.type != YAML_MAPPING_END_EVENT {
            let key = try readSubtree(startingWith: event, depth: depth)
            let value = try readSubtree(startingWith: try nextEvent(), depth: depth)
            tree.addSize(of: key)
            tree.addSize(of: value, keyLength: key.bytes)
            guard tree.path <= Self.maxPath else {
                throw ConfigurationError(
                    "expected shorter keys; those of a value have more than \(Self.maxPath) bytes", line: event.line)
            }
            if case .scalar("<<", isQuoted: false) = key.node.content {
                merged += try Self.pairs(toMerge: value.node, line: event.line)
            } else {
                pairs.append((key.node, value.node))
            }
        }

        if !merged.isEmpty {
            var keys = Set(pairs.map(\.key.text))
            pairs += merged.filter { keys.insert($0.key.text).inserted }
        }
        tree.node.content = .mapping(pairs)
    }

    private static func pairs(toMerge value: YAMLNode, line: Int) throws(ConfigurationError) -> [YAMLNode.Pair] {
        let sources = if case .sequence(let nodes) = value.content { nodes } else { [value] }
        var pairs: [YAMLNode.Pair] = []
        for source in sources {
            guard case .mapping(let found) = source.content else {
                throw ConfigurationError("<<: expected a mapping, such as *name", line: line)
            }
            pairs += found
        }
        return pairs
    }

    private static let standardTagPrefix = "tag:yaml.org,2002:"
    private static let tags: Set = [
        "str", "int", "float", "bool", "null", "timestamp", "binary", "merge", "seq", "map",
    ]

    /// Returns the name of a standard tag, such as "str" for `!!str`. Any other tag is an error: it is meant for a
    /// preprocessor that has not run. The error does not show the tag, because a password may begin with "!".
    private static func parseStandardTag(of event: Event) throws(ConfigurationError) -> String {
        guard let text = event.tag, text != "!" else { return "" }
        let name = text.hasPrefix(standardTagPrefix) ? String(text.dropFirst(standardTagPrefix.count)) : "!"
        guard tags.contains(name) else {
            throw ConfigurationError(
                "the value begins with a tag (!), which piko does not support; write the value itself, or $NAME with "
                    + "--config.expand-env; quote it if the ! belongs to it", line: event.line)
        }
        return name
    }

    private static func scalarContent(of event: Event, isBinary: Bool) throws(ConfigurationError) -> YAMLNode.Content {
        guard isBinary else {
            return .scalar(
                event.isQuoted ? event.text : TextFileDecoding.trimmingInvisibleSpaces(event.text),
                isQuoted: event.isQuoted)
        }
        let data = Data(base64Encoded: event.text.filter { !$0.isWhitespace })
        guard let data, let decoded = String(validating: data, as: UTF8.self) else {
            throw ConfigurationError("!!binary: expected base64 of UTF-8 text", line: event.line)
        }
        return .scalar(decoded, isQuoted: true)
    }
}
