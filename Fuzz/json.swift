// SPDX-License-Identifier: MIT
// Fuzzes the reader of the admin port's JSON. Holds: a value that was read survives writing and reading.
// fuzz-sources: Sources/PikoCore/HTTP/JSONReader.swift Sources/PikoCore/HTTP/JSONValue.swift
// fuzz-seeds: json.hex

@testable import PikoCore

@_cdecl("LLVMFuzzerTestOneInput")
public func fuzzOne(_ start: UnsafePointer<UInt8>?, _ size: Int) -> CInt {
    guard let text = JSONValue(parsing: Array(UnsafeBufferPointer(start: start, count: size)))?.text else { return 0 }
    guard JSONValue(parsing: Array(text.utf8))?.text == text else { fatalError("a value changes") }
    return 0
}
