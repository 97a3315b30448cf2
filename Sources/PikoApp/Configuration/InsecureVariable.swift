// SPDX-License-Identifier: MIT
// Reads PIKO_INSECURE. Unlike the key and the flag, it can be set before an upgrade. Main thread.

import PikoConfig
import PikoCore
import PikoEngine

extension FlagReader {
    /// Sets `insecure` from the variable, if the command has that key. Call it first: the file and the flags win.
    func applyInsecureVariable(to root: inout Root) throws(ConfigurationError) {
        guard let text = Environment["PIKO_INSECURE"]?.trimmed, !text.isEmpty else { return }
        try apply(text, ofVariable: "PIKO_INSECURE", at: "insecure", to: &root)
    }
}
