// SPDX-License-Identifier: MIT
// A log sink whose lines a test can read.

import PikoCore

@testable import PikoRuntime
@testable import TestSupport

extension LoggingCapture {
    func sink(_ configuration: LogConfiguration = LogConfiguration()) -> LogSink {
        LogSink(configuration: configuration) { self.write($0) }
    }
}
