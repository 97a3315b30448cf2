// SPDX-License-Identifier: MIT
// The reader of the admin port's JSON.

import Testing

@testable import PikoCore

@Suite struct JSONReaderTests {
    private func read(_ text: String) -> JSONValue? { JSONValue(parsing: Array(text.utf8)) }

    @Test("fields keep their order, and numbers their spelling")
    func order() {
        let text = #"{"z":[1,-0.50,2e+3,true,false,null],"a":{},"m":[]}"#
        #expect(read(text)?.text == text)
        #expect(read(" {\n\t\"z\" : [ 1 , 2 ] }\r\n")?.text == #"{"z":[1,2]}"#)
    }

    @Test("escapes are decoded, also surrogate pairs")
    func escapes() {
        #expect(read(#""a\"\\\/\n\u003c\ud83d\ude00é""#)?.string == "a\"\\/\n<😀é")
        #expect(read(#""\ud83d\u0041""#)?.string == "\u{FFFD}A")
    }

    @Test(
        "anything else is refused",
        arguments: [
            "", "[", "[1,]", "[1 2]", #"{"a"}"#, "{a:1}", "01", "1.", "-", "nul", "[] []", #""a"#, #""\x""#,
            #""\u12""#, #""\u+123""#, "\"\n\"", "a: 1", String(repeating: "[", count: 100_000),
        ])
    func refused(text: String) { #expect(read(text) == nil) }
}
