// SPDX-License-Identifier: MIT
// Fuzzes what piko reads from a certificate authority and about it: times, notes of other members and host names.
// Holds: notes survive being written, and a host name with a certificate belongs to its domain.
// fuzz-sources: Sources/PikoACME/Model/*.swift Sources/PikoCore/HTTP/TimestampParser.swift
// fuzz-seeds: authority.hex

@testable import PikoCore

@_cdecl("LLVMFuzzerTestOneInput")
public func fuzz(_ data: UnsafePointer<UInt8>?, _ size: Int) -> CInt {
    let text = String(decoding: UnsafeBufferPointer(start: data, count: size), as: UTF8.self)
    _ = TimestampParser.parseRetryAfter(text, now: WallTime(unixSeconds: 1_800_000_000))
    let orderState = SharedOrderState(text)
    if SharedOrderState(orderState.text) != orderState { fatalError("notes") }
    let names = CertificateNameMapper(domains: ["a.b"], hasWildcards: false)
    if let name = names.certificateName(for: text), name != "a.b", !name.hasSuffix(".a.b") { fatalError("name") }
    return 0
}
