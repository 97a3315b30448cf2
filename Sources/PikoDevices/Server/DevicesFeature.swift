// SPDX-License-Identifier: MIT
// The server's side of devices: their tokens, the admission of their tunnels, and the swap of two names.

import PikoControl
import PikoCore
import PikoRuntime

package final class DevicesFeature: ServerFeature {
    package static let name = FeatureName.devices

    private let host: any ServerHost

    /// Always on, because a token and not the configuration makes an agent a device.
    package init(_ configuration: ServerConfiguration, host: any ServerHost) { self.host = host }

    package func register(in hooks: inout ServerHooks) {
        let node = host.admission
        let devices = DeviceGuard(node: node)
        hooks.shared.tunnelGuards.append(devices)
        hooks.shared.credentialRecords = devices
        hooks.shared.upstreamRoutes.append(DeviceTokenRoute(node: node))
        hooks.routes.append(AdminRoute([.put, .delete], ["names", "*"], needs: .order) { [self] in $1(swap($0)) })
        node.recheckTunnels(whenChanged: DeviceTable.machines)
        node.recheckTunnels(whenChanged: DeviceTable.changes)
    }

    private func swap(_ request: AdminRequest) -> HTTPResponse {
        guard let by = request.by, request.method == .put else { return .error(405, "method not allowed") }
        let obstacle =
            host.tableObstacle
            ?? DeviceNaming.swap(request.path[1], request.query["with"] ?? "", on: host.admission, by: by)
        return obstacle.map { .error(409, $0) } ?? .json(.object([("swapped", .flag(true))]))
    }
}
