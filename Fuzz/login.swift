// SPDX-License-Identifier: MIT
// Fuzzes what strangers can send to the pages of the login: queries, and the texts in them. Holds: a query that was read
// is the same after writing and reading it; a login leads to a path that begins with a slash and has neither spaces nor
// control characters; what an attempt, a code or an identity says survives its own text.
// fuzz-sources: Sources/PikoLogin/Model/*.swift Sources/PikoCore/Net/QueryFields.swift
// fuzz-sources: Sources/PikoCore/Auth/SSOIdentity.swift
// fuzz-seeds: http1

@testable import PikoCore

@_cdecl("LLVMFuzzerTestOneInput")
public func fuzzOne(_ start: UnsafePointer<UInt8>?, _ count: Int) -> CInt {
    let bytes = UnsafeRawBufferPointer(start: start, count: count)
    let query = QueryFields(of: bytes)
    guard QueryFields(text: query.text.utf8).text == query.text else { fatalError("a query changes") }
    let goal = PostLoginDestination(query)
    guard goal.path.utf8.first == UInt8(ascii: "/"), goal.path.utf8.allSatisfy({ $0 > 0x20 && $0 != 0x7F }) else {
        fatalError("a path outside the endpoint")
    }
    let text = String(decoding: bytes, as: UTF8.self)
    if let attempt = OAuthLoginState(text: text), OAuthLoginState(text: attempt.text) != attempt {
        fatalError("an attempt changes")
    }
    if let code = OneTimeLoginCode(text: text), OneTimeLoginCode(text: code.text) != code {
        fatalError("a code changes")
    }
    if let identity = SSOIdentity(text: text), SSOIdentity(text: identity.text) != identity {
        fatalError("an identity changes")
    }
    return 0
}
