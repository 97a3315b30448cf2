// SPDX-License-Identifier: MIT
// Delivers a signal of the process on a loop.

internal import CUV

/// Watches for one signal number. Loop-confined, including its deinit.
public final class SignalWatch {
    private var raw: OpaquePointer?
    private let onSignal: (Int32) -> Void

    public init(_ number: Int32, on loop: EventLoop, onSignal: @escaping (Int32) -> Void) throws(EngineError) {
        loop.assertCurrent()
        self.onSignal = onSignal
        var error: Int32 = 0
        raw = cuv_signal_watch(
            loop.raw, number, { Unmanaged<SignalWatch>.fromOpaque($0!).takeUnretainedValue().onSignal($1) },
            Unmanaged.passUnretained(self).toOpaque(), &error)
        if raw == nil { throw EngineError(code: error) }
    }

    /// Whether `onSignal` is running for a signal that the kernel has sent, as for a terminal's Ctrl-C.
    public var isFromKernel: Bool { raw.map { cuv_signal_is_from_kernel($0) } ?? false }

    /// Stops watching.
    public func cancel() {
        if let raw { cuv_signal_free(raw) }
        raw = nil
    }

    deinit { cancel() }
}
