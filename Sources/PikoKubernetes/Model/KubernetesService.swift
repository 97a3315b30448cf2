// SPDX-License-Identifier: MIT
// A Kubernetes Service with the label `piko/expose`, and the listener that it describes. Plain values.

import PikoConfig
import PikoCore

/// A Service, as the API server describes it. Only the fields that matter here.
struct KubernetesService: Decodable, Equatable, Sendable {
    struct Metadata: Decodable, Equatable, Sendable {
        let name: String
        let namespace: String
        let uid: String?
        let resourceVersion: String?
        let creationTimestamp: String?
        let annotations: [String: String]?
    }

    struct Spec: Decodable, Equatable, Sendable {
        let type: String?
        let clusterIP: String?
        let ports: [Port]?
    }

    struct Port: Decodable, Equatable, Sendable {
        let name: String?
        let port: UInt16
        let `protocol`: String?
        let appProtocol: String?
        let targetPort: TargetPort?

        var isUDP: Bool { `protocol` == "UDP" }
        var shown: String { name.map { "\(port) (\($0))" } ?? "\(port)" }
    }

    /// The port of a Service's pods, given as a number or as the name of a container port.
    enum TargetPort: Decodable, Equatable, Sendable {
        case number(UInt16)
        case name

        init(from decoder: any Decoder) throws {
            let value = try decoder.singleValueContainer()
            // A value that is not a number is the name of a port.
            self = (try? value.decode(UInt16.self)).map { .number($0) } ?? .name
        }
    }

    /// Why a Service cannot be exposed, as a message for its author.
    struct ExposureError: Error { let text: String }

    /// Services with this label become endpoints.
    static let label = "piko/expose"
    private static let endpointKey = "piko/endpoint"
    private static let portKey = "piko/port"
    private static let protocolKey = "piko/protocol"
    private static let hostHeaderKey = "piko/host-header"

    let metadata: Metadata
    let spec: Spec

    var listener: ListenerConfiguration {
        get throws(ExposureError) {
            var listener = ListenerConfiguration()
            let name = metadata.annotations?[Self.endpointKey] ?? metadata.name
            let type = ValueType<String>.servedEndpoint
            // Refuse `*`, which is reserved as the placeholder for a device's name.
            guard let endpoint = type.read([name]), !endpoint.contains("*") else {
                throw ExposureError(text: "annotation \(Self.endpointKey): expected \(type.expected), got \(name)")
            }
            listener.endpointID = endpoint

            let port = try port
            if port.isUDP {
                listener.protocol = .udp
            } else {
                try Self.applyProtocol(try annotatedProtocol ?? port.appProtocol, to: &listener)
            }

            listener.hostHeader = try hostHeader(for: listener.protocol)

            let scheme = listener.protocol == .http ? "http://" : ""
            // Dial the DNS name, because the cluster IP changes if the Service is deleted and created again.
            listener.addr = "\(scheme)\(metadata.name).\(metadata.namespace).svc:\(try portToDial(for: port))"
            return listener
        }
    }

    /// The listener's `host_header`. In a mesh that routes by `Host`, it confines clients to this Service. So an
    /// annotation that cannot apply throws, instead of being ignored.
    private func hostHeader(for service: ServiceProtocol) throws(ExposureError) -> String {
        guard let text = metadata.annotations?[Self.hostHeaderKey] else { return "" }
        guard service == .http else {
            throw ExposureError(
                text: "annotation \(Self.hostHeaderKey): expected an HTTP port, got \(service.rawValue)")
        }

        let type = ValueType<String>.hostHeader
        guard let host = type.read([text]), !host.isEmpty else {
            throw ExposureError(text: "annotation \(Self.hostHeaderKey): expected \(type.expected), got \(text)")
        }
        return host
    }

    /// The protocol in the annotation `piko/protocol`. It overrides `appProtocol`, which many Helm charts cannot set.
    /// An unknown value throws, instead of falling back to TCP.
    private var annotatedProtocol: String? {
        get throws(ExposureError) {
            guard let name = metadata.annotations?[Self.protocolKey] else { return nil }
            guard ["http", "h2c", "grpc", "tls", "tcp", "udp"].contains(name.lowercased()) else {
                throw ExposureError(
                    text: "annotation \(Self.protocolKey): expected http, h2c, grpc, tls, tcp or udp, got \(name)")
            }
            return name.lowercased()
        }
    }

    /// The ports that can carry the annotated protocol.
    private var usablePorts: [Port] {
        get throws(ExposureError) {
            let known = (spec.ports ?? []).filter { ["TCP", "UDP", nil].contains($0.protocol) }
            guard let name = try annotatedProtocol else { return known }

            let needsUDP = name == "udp"
            let usable = known.filter { $0.isUDP == needsUDP }
            guard !usable.isEmpty || known.isEmpty && !needsUDP else {
                throw ExposureError(
                    text: "annotation \(Self.protocolKey): \(name) needs a \(needsUDP ? "UDP" : "TCP") port")
            }
            return usable
        }
    }

    private var port: Port {
        get throws(ExposureError) {
            let known = try usablePorts
            let wanted = metadata.annotations?[Self.portKey]
            // Without the port annotation, a UDP port is used only if the Service has no other.
            let others = known.filter { !$0.isUDP }
            let ports = wanted == nil && !others.isEmpty ? others : known
            let shown = ports.map(\.shown).joined(separator: ", ")

            guard let wanted else {
                if ports.count == 1 { return ports[0] }
                throw ExposureError(
                    text: ports.isEmpty
                        ? "expected a port" : "annotation \(Self.portKey): expected one of the ports \(shown)")
            }

            if let port = ports.first(where: { $0.name == wanted || String($0.port) == wanted }) { return port }
            // An ExternalName Service needs no ports, so the annotation may name any number.
            if ports.isEmpty, spec.type == "ExternalName", let number = UInt16(wanted), number > 0 {
                return Port(name: nil, port: number, protocol: nil, appProtocol: nil, targetPort: nil)
            }
            throw ExposureError(text: "annotation \(Self.portKey): expected one of the ports \(shown), got \(wanted)")
        }
    }

    /// Returns the port to dial. For a headless Service that is `targetPort`, because its DNS name resolves directly to
    /// the pods.
    private func portToDial(for port: Port) throws(ExposureError) -> UInt16 {
        guard spec.clusterIP == "None" else { return port.port }
        switch port.targetPort {
        case nil: return port.port
        case .number(let number): return number
        case .name: throw ExposureError(text: "expected a number as targetPort, since clusterIP is None")
        }
    }

    /// Sets the listener's protocol from an `appProtocol` value. Unknown protocols are served as TCP.
    private static func applyProtocol(_ appProtocol: String?, to listener: inout ListenerConfiguration)
        throws(ExposureError)
    {
        switch appProtocol?.lowercased() {
        case nil, "http", "ws", "kubernetes.io/ws": break
        case "h2c", "grpc", "http2", "kubernetes.io/h2c": listener.upstreamProtocol = .h2c
        case "https", "wss", "kubernetes.io/wss":
            throw ExposureError(
                text: "expected a port without HTTPS; the agent's configuration can have a listener for this one")
        case "tls": listener.protocol = .tls
        default: listener.protocol = .tcp
        }
    }
}
