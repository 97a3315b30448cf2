// SPDX-License-Identifier: MIT
// Fuzzes what leads to a network target: the session header, the allow list, the SOCKS5 handshake, the file of ports.
// Holds: no reader takes more than its input; a target survives writing and reading; a list of ranges and patterns
// permits no special address.
// fuzz-sources: Sources/PikoCore/ForwardProxy/NetworkTarget.swift Sources/PikoCore/Restrictions/TargetAllowList.swift
// fuzz-sources: Sources/PikoCore/Audit/StreamAuditHeader.swift Sources/PikoCore/ForwardProxy/SOCKSHandshake.swift
// fuzz-sources: Sources/PikoCore/ForwardProxy/LocalPortAssignments.swift
// fuzz-seeds: targets.hex

@testable import PikoCore

private func check(_ target: NetworkTarget?) {
    guard let target else { return }
    guard NetworkTarget(target.description) == target else { fatalError("a target has two meanings") }
    guard case .address(let address) = target.host, address.isSpecial else { return }
    let wide = TargetAllowList("0.0.0.0/1:1-65535,128.0.0.0/1:1-65535,[::/1]:1-65535,[8000::/1]:1-65535,*.corp:1-65535")
    let name = NetworkTarget(host: "a.corp", port: target.port)!
    if wide.permits(target) || wide.permits(name, at: address) { fatalError("a special address is permitted") }
}

@_cdecl("LLVMFuzzerTestOneInput")
public func fuzzOne(_ start: UnsafePointer<UInt8>?, _ size: Int) -> CInt {
    let bytes = UnsafeRawBufferPointer(start: start, count: size)
    let text = String(decoding: bytes, as: UTF8.self)
    check(NetworkTarget(text))
    check(EndpointNetworkTarget(portsPath: bytes)?.target)
    if let target = NetworkTarget(text), !TargetAllowList(text).permits(target) {
        fatalError("a literal is not permitted")
    }
    _ = TargetAllowList.firstInvalidEntry(in: text)
    if case .complete(let header, let count) = StreamAuditHeader.parse(bytes) {
        guard count <= size else { fatalError("a header is longer than its input") }
        check(NetworkTarget(header.target))
    }
    if let ledger = LocalPortAssignments(text: text, owner: "a"),
        LocalPortAssignments(text: ledger.text, owner: "a") != ledger
    {
        fatalError("ports change")
    }
    var (handshake, rest) = (SOCKSHandshake(), bytes[...])
    while true {
        switch handshake.parseNextMessage(UnsafeRawBufferPointer(rebasing: rest)) {
        case .needsMore, .refused: return 0
        case .greeted(_, let count), .credentials(_, _, let count): rest = rest[(rest.startIndex + count)...]
        case .connect(let target, let count):
            guard count <= rest.count else { fatalError("a request is longer than its input") }
            check(target)
            return 0
        }
    }
}
