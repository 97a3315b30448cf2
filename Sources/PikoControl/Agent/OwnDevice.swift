// SPDX-License-Identifier: MIT
// Lets an agent on a device wait for its name before it opens tunnels. The main thread waits; the control loop gets the
// token (DeviceToken).

import PikoClient
import PikoCore
import PikoEngine
import Synchronization

/// The device that the agent runs on, if its token says so.
final class OwnDevice: Sendable {
    /// nil for an agent with an ordinary token.
    private let known = Mutex<DeviceIdentity?>(nil)

    /// Waits until the device has its name. Returns false if the process ends meanwhile. Main thread only.
    /// - Throws: if the configuration needs a device's token and has another one.
    func isReady(
        _ configuration: AgentConfiguration, _ tls: AgentTLS, _ log: Log, _ control: LoopBound<AgentControl>,
        _ loops: LoopGroup<AgentLoop>, _ mainThread: MainThread
    ) throws(ConfigurationError) -> Bool {
        let connect = configuration.connect
        if DeviceToken.Claims(connect.token)?.isKey == true {
            throw ConfigurationError("connect.token: expected connect.token_file, where the device keeps its own token")
        }
        let token = connect.tokenFile.isEmpty ? nil : try? TokenFile.read(connect.tokenFile, otherwise: "")
        guard let token, DeviceToken.Claims.given(token) != .ordinary else {
            if !connect.deviceID.isEmpty {
                throw ConfigurationError(
                    "connect.device_id: expected connect.token_file with a token of 'piko token --device'")
            }
            if let listener = configuration.listeners.first(where: { $0.endpointID.contains("*") }) {
                throw ConfigurationError(
                    "\(listener.endpointID): expected connect.token_file with a token of 'piko token --device'")
            }
            return true
        }
        if !connect.deviceID.isEmpty, !DeviceSecret.isRandom(Machine.withoutFacts(connect.deviceID)) {
            throw ConfigurationError(
                "connect.device_id: expected random characters, got an id of this machine, which others may know")
        }
        let (server, loop) = (tls.server, control.loop)
        loops.post { $0.onDial = { outcome in control.post { $0.receive(outcome) } } }
        control.post { [self] control in
            let device = DeviceToken(token, configuration, tls: server, log: log, on: loop) { [self] new in
                known.withLock { $0 = new }
                loops.post { $0.use(new) }
                mainThread.wake()
            }
            control.start(device)
        }
        let isOver = { self.known.withLock { $0 != nil } || mainThread.signalCount > 0 || mainThread.hasFailed }
        if !mainThread.wait(atMost: connect.once ? connect.timeout.wholeMilliseconds : nil, until: isOver) {
            mainThread.fail()
        }
        return mainThread.signalCount == 0 && !mainThread.hasFailed
    }
}
