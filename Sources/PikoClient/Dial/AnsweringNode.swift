// SPDX-License-Identifier: MIT
// The node that answered a dial: its response, and where it was reached. A plain value.

import PikoCore
import PikoEngine

@dynamicMemberLookup
public struct AnsweringNode: Equatable, Sendable {
    private var response: HandshakeResponse
    /// nil through a proxy.
    var address: SocketAddress?

    /// nil if the node does not send its name.
    public var id: String? { response.nodeID }
    /// The number of nodes in its cluster, itself included; 1 if the node does not send it.
    public var nodes: Int { response.nodeCount ?? 1 }

    public subscript<Value>(dynamicMember field: KeyPath<HandshakeResponse, Value>) -> Value {
        response[keyPath: field]
    }

    public init(id: String? = nil, nodes: Int = 1) { response = HandshakeResponse(nodeID: id, nodeCount: nodes) }

    /// - Parameter localAddress: the client's own end of the connection. If the node sees the same address, both run on
    ///   one machine.
    init(_ response: HandshakeResponse, at address: SocketAddress?, localAddress: String?) {
        self.response = response
        self.address = address
        if let seenAs = response.seenAs, seenAs != localAddress { self.response.publicURL = nil }
    }
}
