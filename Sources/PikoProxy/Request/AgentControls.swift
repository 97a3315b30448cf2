// SPDX-License-Identifier: MIT
// The steps of RequestPath.swift that enforce the agent's own controls: `piko agent disable`, the caller in the audit
// log, the targets of a network listener, and the check of HTML forms for `allow_requests`. Loop-confined.

import PikoCore
import PikoEngine

extension ClientConnection {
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
