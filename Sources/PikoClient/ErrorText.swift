// SPDX-License-Identifier: MIT
// Extracts the text of a JSON error body, `{"error": "..."}`.
// Pure; safe on arbitrary bytes.

import FoundationEssentials
import PikoCore

/// Reads the JSON error bodies of server nodes.
public enum ErrorText {
    private struct Body: Decodable {
        var error: String
        var cause: String?
    }

    /// Returns the error text, at most 200 characters and without control characters. Empty if the body has no error.
    public static func read(_ body: some Sequence<UInt8>) -> String {
        guard let body = try? JSONDecoder().decode(Body.self, from: Data(body)) else { return "" }
        // Somebody with a token would wonder.
        let needsLogin = body.cause == "\(AccessRefusal.peopleOnly)"
        let text = needsLogin ? "\(body.error): \(AccessRefusal.peopleOnly)" : body.error
        return UntrustedText.escaped(String(String.UnicodeScalarView(text.unicodeScalars.prefix(200))), for: .terminal)
    }
}
