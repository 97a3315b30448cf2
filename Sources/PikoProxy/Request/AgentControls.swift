// SPDX-License-Identifier: MIT
// The steps of RequestPath.swift that enforce the agent's own controls: `piko agent disable`, the caller in the audit
// log, the targets of a network listener, and the check of HTML forms for `allow_requests`. Loop-confined.

import PikoCore
import PikoEngine

extension TokenGrant {
    /// The caller's name for audit logs. For a token without a subject, this is the token's id.
    var caller: String { name.isEmpty ? bearer.name : name }
}

extension ClientConnection {
    /// On a server: returns the request bytes to send to an HTTP agent, with the caller's name if the agent asked for
    /// it, and with the count of earlier deliveries.
    func messageBytes(_ message: HeadWriter, addingCallerOf grant: TokenGrant?) -> UnsafeRawBufferPointer {
        let namesCaller: Bool = grant != nil && upstream.agent(in: proxy)?.wantsCallers == true
        let deliveries: UInt8 = request.search.progress.deliveries
        guard namesCaller || deliveries > 0 else { return message.bytes }

        let writer = proxy.writer
        let end = request.message.hopPart.lowerBound
        writer.clear()
        writer.append(verbatim: UnsafeRawBufferPointer(rebasing: message.bytes[..<end]))
        if namesCaller, let grant { StreamAuditHeader.writeCallerHeader(caller: grant.caller, to: writer) }
        if deliveries > 0 { writer.append(lines: "x-piko-search: delivered=\(String(deliveries))\r\n") }
        writer.append(verbatim: UnsafeRawBufferPointer(rebasing: message.bytes[end...]))
        return writer.bytes
    }

    /// On a server: the agent has accepted a TCP client's stream. A network listener first sends its dial result.
    func agentDidAccept(_ stream: Connection) {
        if request.tcp?.target != nil, request.tcp?.holder == nil { return stream.startReading() }
        proxy.phases.join(self)
    }

    /// Reads a network listener's dial result. Returns how many bytes were consumed.
    func readTargetDialResult(_ bytes: UnsafeRawBufferPointer) -> Int {
        guard let first = bytes.first else { return 0 }
        let answer = bytes.starts(with: TargetDialResult.specialAddress.bytes) ? bytes[1] : first
        guard let error = TargetDialResult.error(of: answer) else {
            proxy.phases.join(self)
            return 1
        }

        upstreamWroteNothing()
        handle(.upstreamDeclined(error))
        return bytes.count
    }

    /// On an agent: closes the upstream after a request whose body the service could misread as another request.
    func disableKeepAliveIfUnsafe(_ rewrite: inout RequestRewrite) {
        guard RequestAllowList.mustDisableKeepAlive(request.traits) else { return }
        request.isIsolated = true
        rewrite.connection = .close
        // Remove TE from the Connection header: Python's http.server recognizes `close` only if it is the whole value.
        rewrite.removesTE = true
    }

    /// The maximum number of unread bytes that a connection buffers.
    private static let maxUnread = 64 * 1024

    /// On an agent: refuses a form that may override the method or the path.
    /// - Returns: false if more of the body must arrive. The head is read again then.
    func checkFormForMethodOverride(_ bytes: HeadReader.Bytes, headLength count: Int, destination: inout Destination)
        -> Bool
    {
        let body = UnsafeRawBufferPointer(rebasing: bytes.all[count...])
        switch MethodOverrideScanner.scanForm(on: proxy.requestHead, body: body) {
        case .absent: break
        case .needsMore where bytes.copy == nil && count + MethodOverrideScanner.maxLength <= Self.maxUnread:
            // Send 100 Continue on behalf of the service, which receives the head only after the body has been checked.
            if body.isEmpty, proxy.requestHead.traits.expectsContinue {
                downstream.write("HTTP/1.1 100 Continue\r\n\r\n")
            }
            reader.reset()
            return false
        case .needsMore, .unscannable: destination = .nowhere(.notListed(because: .unscannableForm))
        case .possible: destination = .nowhere(.notListed(because: .overridingParameter))
        }
        return true
    }
}
