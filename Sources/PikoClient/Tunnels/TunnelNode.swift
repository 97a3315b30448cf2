// SPDX-License-Identifier: MIT
// What an open tunnel or shared connection keeps of its handshake. An agent may have thousands. A plain value.

import PikoCore
import PikoEngine

public struct TunnelNode {
    /// nil for Piko 0.9.
    public let id: String?
    /// nil if the agent dials through a proxy.
    public let address: SocketAddress?
    public let supports: PeerSupport
    /// nil if the tunnel can have no lanes.
    let laneSecret: String?
    /// nil if the tunnel cannot be resumed, or only with its shared connection.
    let sessionSecret: String?

    init(_ node: AnsweringNode) {
        id = node.id
        address = node.address
        supports = node.supports
        laneSecret = node.laneSecret
        sessionSecret = node.sessionSecret
    }
}
