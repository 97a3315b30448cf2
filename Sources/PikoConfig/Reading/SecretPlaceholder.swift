// SPDX-License-Identifier: MIT
// Recognizes texts that only stand for a secret: an example's placeholder, an unrendered template, or a reference to a
// secret store. These texts are public, so they must never be used as a key. Pure.

import PikoCore

enum SecretPlaceholder {
    /// Describes the kind of placeholder, without quoting it; nil if the text may be a real secret.
    static func describePlaceholder(of text: String) -> String? {
        let text = text.filter { !$0.isNewline }
        if text.hasPrefix("<"), text.hasSuffix(">"), text.dropFirst().dropLast().allSatisfy(isPlaceholderLabelCharacter)
        {
            return "a placeholder between < and >"
        }

        let templates = [("{{", "}}"), ("{%", "%}"), ("<%", "%>"), ("${{", "}}"), ("$(", ")")]
        if templates.contains(where: { text.hasPrefix($0) && text.hasSuffix($1) }) {
            return "an unrendered template"
        }
        let isBareVariable = EnvironmentExpansion.variable(in: text).map { text == "$" + $0 } ?? false
        if isBareVariable || text.hasPrefix("${") && text.hasSuffix("}") {
            return "the name of a variable; add --config.expand-env"
        }

        if text.hasPrefix("$ANSIBLE_VAULT;") || text.hasPrefix("ENC[AES256_GCM,") {
            return "an encrypted text; decrypt the file first"
        }
        if references.contains(where: text.hasPrefix) || looksLikeFilePath(text) {
            return "a reference to one; with --config.expand-env, $NAME reads the file that the variable NAME_FILE "
                + "names"
        }
        return nil
    }

    /// Whether examples and tutorials commonly use the text as a secret.
    static func isCommonExampleSecret(_ text: String) -> Bool {
        let letters = text.lowercased().filter { $0.isLetter || $0.isNumber }
        return ["changeme", "changethis", "replaceme", "yoursecret", "your256bitsecret"].contains(
            where: letters.contains)
            || ["secret", "mysecret", "supersecret", "topsecret", "password", "passw0rd", "s3cr3t", "example", "test"]
                .contains(letters)
    }

    private static let references = [
        "file:", "vault:", "op://", "ref+", "arn:aws:", "awssm://", "gcpsm://", "env:", "secret://", "projects/",
    ]

    private static let folders = ["run", "var", "etc", "mnt", "vault", "secrets", "home", "root", "opt", "tmp", "usr"]

    private static func looksLikeFilePath(_ text: String) -> Bool {
        let parts = text.split(separator: "/", omittingEmptySubsequences: false)
        guard parts.count > 2, parts[0].isEmpty, folders.contains(String(parts[1])) else { return false }
        return text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "/._-@".contains($0)) }
    }

    private static func isPlaceholderLabelCharacter(_ character: Character) -> Bool {
        character.isLetter || character.isWhitespace || "_-.'".contains(character)
    }
}
