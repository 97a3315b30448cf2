// SPDX-License-Identifier: MIT
// Fuzzes `x-piko-search`. Holds: the list of agents is bounded, and a value survives writing and reading.
// fuzz-sources: Sources/PikoCore/Search/SearchProgress.swift
// fuzz-seeds: search_progress.hex

@testable import PikoCore

@_cdecl("LLVMFuzzerTestOneInput")
public func fuzzOne(_ start: UnsafePointer<UInt8>?, _ size: Int) -> CInt {
    let progress = SearchProgress(fieldValue: UnsafeRawBufferPointer(start: start, count: size))
    guard progress.failedAgents.count <= SearchProgress.maxAgents else { fatalError("too many agents") }
    guard SearchProgress(fieldValue: (progress.fieldValue ?? "").utf8) == progress else { fatalError("it changes") }
    return 0
}
