// SPDX-License-Identifier: MIT
// Fuzzes the header of the PROXY protocol that a load balancer sends. Holds: a header is not longer than the input, its
// beginnings are incomplete, and what follows changes nothing; a header that names a client survives writing and reading.
// fuzz-sources: Sources/PikoCore/Proxy/ProxyHeader.swift Sources/PikoCore/Proxy/ProxyProtocol.swift
// fuzz-sources: Sources/PikoCore/Net/*.swift
// fuzz-seeds: proxy_header.hex

@testable import PikoCore

@_cdecl("LLVMFuzzerTestOneInput")
public func fuzzOne(_ start: UnsafePointer<UInt8>?, _ size: Int) -> CInt {
    let bytes = UnsafeRawBufferPointer(start: start, count: size)
    let reading = ProxyProtocol.parseHeader(bytes)
    guard case .header(let count, let client) = reading else { return 0 }
    guard count <= size, ProxyProtocol.parseHeader(.init(rebasing: bytes[..<count])) == reading else {
        fatalError("what follows matters")
    }
    for part in 0..<count
    where ProxyProtocol.parseHeader(UnsafeRawBufferPointer(rebasing: bytes[..<part])) != .incomplete {
        fatalError("complete too early")
    }
    guard let client else { return 0 }
    let end = ProxyProtocol.End(address: client, port: 1)
    for version in ProxyProtocol.allCases {
        let header = version.header(from: end, to: nil)
        guard header.withUnsafeBytes(ProxyProtocol.parseHeader) == .header(count: header.count, client: client) else {
            fatalError("a client changes")
        }
    }
    return 0
}
