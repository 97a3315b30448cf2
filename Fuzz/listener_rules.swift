// SPDX-License-Identifier: MIT
// Fuzzes `allow_requests` and the switch file. Holds: a permitted request has the rule's method, and no service can
// read its path as one outside of the rule; a switch file survives writing and reading.
// fuzz-sources: Sources/PikoCore/Restrictions/RequestAllowList.swift
// fuzz-sources: Sources/PikoCore/Restrictions/MethodOverrideScanner.swift
// fuzz-sources: Sources/PikoCore/Restrictions/ListenerEnableOverrides.swift Sources/PikoCore/HTTP/*.swift
// fuzz-seeds: targets.hex http1

@testable import PikoCore

@_cdecl("LLVMFuzzerTestOneInput")
public func fuzzOne(_ start: UnsafePointer<UInt8>?, _ size: Int) -> CInt {
    let bytes = UnsafeRawBufferPointer(start: start, count: size)
    let text = String(decoding: bytes, as: UTF8.self)
    _ = RequestAllowList.isValidRule(text)
    if let switches = ListenerEnableOverrides(text: text), ListenerEnableOverrides(text: switches.text) != switches {
        fatalError("switches change")
    }
    let (head, end) = (RequestHead(), Array(bytes).firstRange(of: Array("\r\n\r\n".utf8))?.upperBound ?? size)
    guard head.parse(UnsafeRawBufferPointer(rebasing: bytes[..<end])) == nil else { return 0 }
    _ = MethodOverrideScanner.scanForm(on: head, body: UnsafeRawBufferPointer(rebasing: bytes[end...]))
    guard RequestAllowList(["POST /api/*"]).refusal(of: head) == nil else { return 0 }
    let reading = AmbiguousPath(Array(head.pathAndQuery.prefix { $0 != UInt8(ascii: "?") }))
    guard head.traits.method == .post, reading.mayBe(in: "api"), !reading.mayBe(in: "admin") else {
        fatalError("a request leaves its rule")
    }
    return 0
}
