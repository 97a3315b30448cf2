// SPDX-License-Identifier: MIT
// Replaces `{host}` and `{port}` in the arguments of a forward's command. Pure.

/// `${port}` is a shell's variable and stays. `{{port}}` becomes the literal `{port}`. The placeholders in the command
/// of an inner `forward … --` are left to that forward.
struct CommandTemplate {
    let words: [[UInt8]]

    private static let forward: [UInt8] = Array("forward".utf8)
    private static let dashes: [UInt8] = Array("--".utf8)

    func expanded(for address: HostPort) -> [[UInt8]] {
        let values: [(name: String, value: String)] = [("host", address.host), ("port", String(address.port))]
        let dashes: Int? = words.firstIndex(of: Self.forward).flatMap { words[$0...].firstIndex(of: Self.dashes) }
        return words.enumerated().map { index, word in
            let inner: [Range<Int>] = index > dashes ?? .max ? [word.indices] : Self.innerCommands(inScript: word)
            return Self.replacing(values, in: word, except: inner)
        }
    }

    /// Whether an argument has the placeholder, for this forward or for an inner one.
    func contains(placeholder name: String) -> Bool {
        words.contains { Self.replacing([(name, "\0")], in: $0, except: []).contains(0) }
    }

    private static func replacing(
        _ values: [(name: String, value: String)], in word: [UInt8], except inner: [Range<Int>]
    ) -> [UInt8] {
        var result: [UInt8] = []
        var rest: ArraySlice<UInt8> = word[...]
        while let byte = rest.first {
            var step: (count: Int, text: [UInt8]) = (1, [byte])
            for (name, value) in values where byte == UInt8(ascii: "{") {
                let plain: [UInt8] = Array("{\(name)}".utf8)
                if rest.starts(with: "{{\(name)}}".utf8) {
                    step = (plain.count + 2, plain)
                } else if rest.starts(with: plain), word[..<rest.startIndex].last != UInt8(ascii: "$"),
                    !inner.contains(where: { $0.contains(rest.startIndex) })
                {
                    step = (plain.count, Array(value.utf8))
                }
            }
            result += step.text
            rest = rest.dropFirst(step.count)
        }
        return result
    }

    /// The parts of a shell script from each `forward … --` to the end of that simple command.
    private static func innerCommands(inScript script: [UInt8]) -> [Range<Int>] {
        let words: [ArraySlice<UInt8>] = script.split { " \t\n".utf8.contains($0) }
        return words.filter { $0.elementsEqual(forward) }.compactMap { word in
            let command: Range<Int> = word.endIndex..<endOfCommand(in: script, from: word.endIndex)
            let start: Int? = words.first { command.contains($0.startIndex) && $0.elementsEqual(dashes) }?.startIndex
            return start.map { $0..<command.upperBound }
        }
    }

    /// In doubt, the end is too late. A placeholder then stays and fails, instead of naming the wrong endpoint.
    private static func endOfCommand(in script: [UInt8], from start: Int) -> Int {
        assert(start > 0)
        var closers: [Unicode.Scalar] = []
        var isEscaped: Bool = false
        for index in start..<script.count {
            let character: Unicode.Scalar = Unicode.Scalar(script[index])
            let previous: Unicode.Scalar = Unicode.Scalar(script[index - 1])
            switch character {
            case _ where isEscaped: isEscaped = false
            case _ where character == closers.last: closers.removeLast()
            case _ where closers.last == "'": break
            case "\\": isEscaped = true
            case "(" where closers.last != "\"" || previous == "$": closers.append(")")
            case "\"", "`": closers.append(character)
            case "'" where closers.last != "\"": closers.append(character)
            case _ where !closers.isEmpty: break
            // Redirections, such as 2>&1 and &>file.
            case "&" where previous == ">" || previous == "<" || script[index...].starts(with: "&>".utf8): break
            case ";", "&", "|", ")", "\n": return index
            default: break
            }
        }
        return script.count
    }
}
