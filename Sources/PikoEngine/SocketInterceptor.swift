// SPDX-License-Identifier: MIT
// The Swift wrapper of cuv_intercept.h: delivers the socket calls of a child and its descendants on a loop. C does not
// retain it.

internal import CUV

/// Receives calls until it is released; then they fail. Loop-confined, including its deinit.
package final class SocketInterceptor {
    /// The same in each process that has the socket.
    package typealias SocketID = UInt64

    /// A system call. Its thread waits until it gets exactly one reply.
    package struct Call {
        package enum Kind {
            case connectTCP
            case connectUnix(path: String)
            /// `connect`, or `sendto` with an address.
            case sendUDP
            /// `recvfrom` with room for an address.
            case receiveUDP
            /// A `connect` whose arguments cannot be read.
            case unreadable(EngineError)
        }

        fileprivate var raw: cuv_call

        package var thread: Int32 { raw.thread }
        package var socket: SocketID { raw.socket }
        package var address: SocketAddress { SocketAddress(raw.address) }
        /// What `redirect` has left in the address, if the caller uses it again. Otherwise anything.
        package var mark: UInt32 { raw.mark }
        /// Whether the caller's descriptor still refers to the socket.
        package var hasSocket: Bool { withUnsafePointer(to: raw) { cuv_call_has_socket($0) } }

        package var kind: Kind {
            switch raw.kind {
            case CUV_CALL_TCP_CONNECT: .connectTCP
            case CUV_CALL_UNIX_CONNECT: .connectUnix(path: path)
            case CUV_CALL_UDP_SEND: .sendUDP
            case CUV_CALL_UDP_RECEIVE: .receiveUDP
            default: .unreadable(EngineError(code: raw.error))
            }
        }

        /// An abstract name begins with a NUL, which is dropped.
        private var path: String {
            withUnsafeBytes(of: raw.raw) {
                String(decoding: $0.dropFirst(2).drop { $0 == 0 }.prefix { $0 != 0 }, as: UTF8.self)
            }
        }
    }

    /// The errors that the C library knows for a connect.
    package static var connectionRefused: EngineError { EngineError(code: cuv_call_errors.refused) }
    package static var noBuffers: EngineError { EngineError(code: cuv_call_errors.no_buffers) }

    /// What this system lacks, after "needs"; nil if it can intercept calls.
    package static func missingRequirement() -> String? {
        switch cuv_intercept_probe() {
        case CUV_INTERCEPT_SUPPORTED: nil
        case CUV_INTERCEPT_OTHER_SYSTEM: "Linux on x86-64 or arm64"
        case CUV_INTERCEPT_OLD_KERNEL: "Linux 5.9 or newer, without gVisor"
        case CUV_INTERCEPT_NESTED: "its own seccomp listener, so it cannot run inside another such command"
        case CUV_INTERCEPT_NO_MEMORY_ACCESS: "access to the memory of its children (kernel.yama.ptrace_scope 0 or 1)"
        case CUV_INTERCEPT_NO_SOCK_DIAG: "a loopback interface and the kernel's tcp_diag"
        default: "seccomp user notification, which gVisor and some seccomp profiles refuse"
        }
    }

    private var raw: OpaquePointer?
    private let onCall: (Call) -> Void

    package init(on loop: EventLoop, onCall: @escaping (Call) -> Void) throws(EngineError) {
        loop.assertCurrent()
        self.onCall = onCall
        var error: Int32 = 0
        raw = cuv_interceptor_new(
            loop.raw,
            { Unmanaged<SocketInterceptor>.fromOpaque($0!).takeUnretainedValue().onCall(Call(raw: $1!.pointee)) },
            Unmanaged.passUnretained(self).toOpaque(), &error)
        if raw == nil { throw EngineError(code: error) }
    }

    deinit {
        if let raw { cuv_interceptor_free(raw) }
    }

    /// Takes over the listener of `ChildProcess.runIntercepted`.
    package func watch(listener: Int32) throws(EngineError) {
        try EngineError.check(cuv_interceptor_watch(raw, listener))
    }

    /// The socket behind a connection or a packet from this machine; nil if all processes have closed it.
    package func socket(at sender: SocketAddress, sendingTo local: SocketAddress, isUDP: Bool = false) -> SocketID? {
        var (from, to): (cuv_address, cuv_address) = (sender.raw, local.raw)
        let id: SocketID = cuv_interceptor_find_sender(raw, &from, &to, isUDP)
        return id == 0 ? nil : id
    }

    package func pass(_ call: Call) { withUnsafePointer(to: call.raw) { cuv_call_continue(raw, $0) } }

    package func fail(_ call: Call, with error: EngineError) {
        withUnsafePointer(to: call.raw) { cuv_call_fail(raw, $0, error.code) }
    }

    /// Lets the call run with another address, which stays in the caller's memory.
    /// - Returns: the error with which the call has failed instead.
    package func redirect(_ call: Call, to address: SocketAddress, mark: UInt32 = 0) -> EngineError? {
        var (call, address): (cuv_call, cuv_address) = (call.raw, address.raw)
        return .unlessZero(cuv_call_redirect(raw, &call, &address, mark))
    }

    /// Lets a `recvfrom` run, which reports the original address of `sent` as the sender.
    package func pass(_ call: Call, asReplyTo sent: Call, redirectedTo actual: SocketAddress) {
        var (call, sent, actual): (cuv_call, cuv_call, cuv_address) = (call.raw, sent.raw, actual.raw)
        cuv_call_receive_reply(raw, &call, &sent, &actual)
    }
}
