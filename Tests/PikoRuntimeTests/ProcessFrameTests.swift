// SPDX-License-Identifier: MIT
// The common frame of long-running commands, and their exit status. It runs on a thread of the test, with states that
// do nothing.

import PikoCore
import PikoEngine
import Testing

@testable import PikoRuntime
@testable import TestSupport

private final class NothingHere: EndingLoop {
    func drain() {}
    var busyCount: Int { 0 }
    func end() {}
    func cut() {}
    var isEnded: Bool { true }
}

private final class NoControl: EndingControl {
    func end() {}
}

@Suite(.blocking) struct ProcessFrameTests {
    private static func run(
        _ mainThread: MainThread, log: Log,
        control: @escaping @Sendable (EventLoop) throws(EngineError) -> NoControl = { _ in NoControl() },
        start: () throws -> Void = {}, reload: () -> Void = {}
    ) -> Int32 {
        let frame = ProcessFrame<NothingHere, NoControl>(
            failed: .agentFailed, log: log, gracePeriod: { .seconds(1) }, mainThread: mainThread)
        return frame.status {
            let loops = try LoopGroup<NothingHere>(count: 1, name: "test")
            return try frame.serve(on: loops, tls: TLSStore(log: log), control: control) { _ in
                try start()
            } reload: { _ in
                reload()
            } drain: { _ in
                frame.finish(loops)
            }
        }
    }

    @Test("process: a signal ends it with exit status 0")
    func signal() {
        let mainThread = MainThread()
        let capture = LoggingCapture()
        #expect(Self.run(mainThread, log: Log(sink: capture.sink()), start: { mainThread.signalled() }) == 0)
        #expect(!capture.lines.joined().contains("failed"))
    }

    @Test("process: failing to create the control loop is an error")
    func noControl() {
        let capture = LoggingCapture()
        var hasStarted = false
        let status = Self.run(
            MainThread(), log: Log(sink: capture.sink()), control: { _ throws(EngineError) in throw .noMemory },
            start: { hasStarted = true })
        #expect(status == 1)
        #expect(!hasStarted)
        #expect(capture.lines.joined().contains("agent failed"))
        #expect(capture.lines.joined().contains(EngineError.noMemory.description))
    }

    @Test("process: a failure after the start gives exit status 1")
    func failure() {
        let mainThread = MainThread()
        #expect(Self.run(mainThread, log: Log(sink: LoggingCapture().sink()), start: { mainThread.fail() }) == 1)
    }

    @Test("process: SIGHUP reloads it and it keeps running")
    func hangup() {
        let mainThread = MainThread()
        var reloads = 0
        let status = Self.run(
            mainThread, log: Log(sink: LoggingCapture().sink()), start: { mainThread.hungUp() },
            reload: {
                reloads += 1
                if reloads == 2 { mainThread.signalled() } else { mainThread.hungUp() }
            })
        #expect(status == 0)
        #expect(reloads == 2)
    }
}
