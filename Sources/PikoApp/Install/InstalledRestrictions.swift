// SPDX-License-Identifier: MIT
// Keeps a later `install` from lifting a restriction of an installed agent, such as `allow`, by omitting it. An
// installation from flags keeps the restriction. An installation from a file that omits it is refused, because piko
// must not add settings to a file that the user has reviewed. Main thread.

import PikoAgent
import PikoConfig
import PikoCore

extension InstalledService {
    private static let restrictingKeys: Set<String> = [
        "enabled", "allow_requests", "allow", "exclusive", "host_header", "tls.root_cas", "set_request_headers",
        "remove_request_headers", "set_response_headers", "remove_response_headers", "proxy_protocol", "standby",
        "bandwidth_limit",
    ]

    /// Returns the settings that the endpoint's installed listener passes on. With another protocol, those are the ones
    /// that the new protocol has too.
    /// - Parameter supportedKeys: the flags of the new protocol.
    /// - Throws: if a restriction cannot stay.
    func listenerSettings(
        of endpoint: String, at address: String, keptFor kind: ServiceProtocol, beside flags: [FlagSetting],
        supportedKeys: Set<String>
    ) throws -> [YAMLNode.Leaf] {
        let listener = YAMLNode.mapping(flags).adding("endpoint_id", .text(endpoint))
            .adding("protocol", .text(kind.rawValue))
        var others = listeners
        guard let old = Self.removeMatchingListener(for: listener, from: &others) else { return [] }

        var kept = settings(of: old, keptBeside: flags).filter { $0.path != "protocol" }
        if Self.protocolName(of: old) != kind.rawValue {
            let supported: Set<String> = supportedKeys.union(["enabled"])
            let restrictions: [String] = Self.restrictions(of: old, missingIn: listener).map(\.path)
            if let lost = restrictions.first(where: { !supported.contains($0) && !isUnset($0) }) {
                throw CommandExit.failure("\(lost): a \(kind.rawValue) listener cannot keep it; add --unset \(lost)")
            }
            kept.removeAll { !supported.contains($0.path) }
        }

        let skip: String = "tls.insecure_skip_verify"
        let hasBundle: Bool = listener.value(at: "tls.root_cas")?.text?.isEmpty == false
        let hasMoved: Bool = Self.serviceAddress(old["addr"]?.text ?? "") != Self.serviceAddress(address)
        let health: String = listener["health"]?.text ?? kept.first { $0.path == "health" }?.node.text ?? ""
        let usesTLS: Bool = [address, health].contains { $0.lowercased().hasPrefix("https://") }
        if hasBundle || hasMoved && !usesTLS { kept.removeAll { $0.path == skip } }
        if hasMoved, kept.contains(where: { $0.path == skip && Self.isTrue($0.node) }) {
            throw Self.refusalToKeep(skip, of: "address")
        }

        let updated = YAMLNode.mapping(leaves: listener.leaves + kept)
        let roles = ["standby", "exclusive"]
        if roles.allSatisfy({ Self.isTrue(updated[$0]) }), let role = kept.first(where: { roles.contains($0.path) }) {
            throw CommandExit.failure("\(role.path): a standby cannot be exclusive; add --unset \(role.path)")
        }
        return kept
    }

    /// Returns the installed listeners, with `listener` in place of the installed one for the same endpoint.
    func listeners(updatedWith listener: YAMLNode) -> [YAMLNode] {
        // The other listeners stay: one of them, such as SSH, may be the only access to the machine.
        var others = listeners
        if let old = Self.removeMatchingListener(for: listener, from: &others) {
            Self.printChanges(from: old, to: listener)
        }
        return [listener] + others
    }

    /// Throws if a listener of the new file lacks a restriction of the installed listener that it replaces.
    func checkRestrictionsAreKept(in replacements: [YAMLNode]) throws {
        var remaining = listeners
        var pairs: [(old: YAMLNode, new: YAMLNode)] = []
        for (index, listener) in replacements.enumerated() {
            guard let old = Self.removeMatchingListener(for: listener, from: &remaining) else { continue }
            if let lost = Self.restrictions(of: old, missingIn: listener).first {
                throw CommandExit.failure(
                    "listeners[\(index)].\(lost.path): expected a value, as in the installed service; \(adviceToLift)")
            }
            pairs.append((old, listener))
        }

        for pair in pairs { Self.printChanges(from: pair.old, to: pair.new) }
        for old in remaining { print("removed the listener \(Self.displayName(of: old))") }
    }

    /// Throws if a new file and its overrides lack the installed proxy or CA bundle.
    func checkConnectionSettingsAreKept(in settings: [FlagSetting], dropsPin: Bool) throws {
        let paths: [String] = ["connect.proxy_url", "connect.tls.root_cas"] + (dropsPin ? [] : ["connect.tls.pin"])
        for path in paths where !settings.contains(where: { $0.path == path }) {
            guard let text = stored?.value(at: path)?.text, !text.isEmpty else { continue }
            let advice: String = path == "connect.tls.pin" ? "to drop it, add --connect.tls.pin \"\"" : adviceToLift
            throw CommandExit.failure("\(path): expected a value, as in the installed service; \(advice)")
        }
    }

    /// Disables a new service if all other installed agents are disabled. Each `install` with flags creates a new
    /// service, which must not expose a machine on which the owner has run `piko agent disable --all`.
    func inheritDisableAll() throws {
        let others = Self.agents.filter { $0.file != file }
        // An agent whose switch file cannot be read counts as disabled, because it disables itself in that case.
        let areDisabled = others.allSatisfy { (try? SwitchFile(beside: $0.file).read())?.isAllDisabled ?? true }
        guard !exists, !others.isEmpty, areDisabled else { return }
        try SwitchFile(beside: file).update { $0.isAllDisabled = true }
        print("like the other installed agents, this one is disabled until 'piko agent enable --all'")
    }

    /// Throws if an installed agent already serves this address. A second listener for it would get a new random
    /// endpoint name, and so would lack the restrictions of the first.
    static func checkAddressNotInstalled(_ address: String) throws {
        guard let old = agents.flatMap(\.listeners).first(where: { $0["addr"]?.text == address }) else { return }
        throw CommandExit.failure("missing argument: ENDPOINT; this address is installed as \(displayName(of: old))")
    }

    /// Returns the installed address of the metrics port as a setting, if `settings` enable the port without an
    /// address. Otherwise the port would fall back to its default, which is all interfaces.
    func inheritedMetricsAddress(beside settings: [FlagSetting]) -> [FlagSetting] {
        let path = "server.bind_addr"
        let given = settings.map(\.path)
        guard given.contains("server.enabled"), !given.contains(path), let address = stored?.value(at: path)?.text
        else { return [] }
        print("kept \(path) of the installed service")
        return [FlagSetting(path, address)]
    }

    private static func isTrue(_ node: YAMLNode?) -> Bool { node?.text.flatMap { Bool(setting: $0) } == true }

    /// The host and port, whatever their spelling.
    private static func serviceAddress(_ text: String) -> String? {
        var listener: ListenerConfiguration = ListenerConfiguration()
        listener.addr = text
        return listener.service?.hostPort.description.lowercased()
    }

    private var adviceToLift: String { "to lift this restriction, first delete it from \(file)" }

    private static func removeMatchingListener(for listener: YAMLNode, from installed: inout [YAMLNode]) -> YAMLNode? {
        let candidates = installed.indices.filter {
            installed[$0]["endpoint_id"]?.text == listener["endpoint_id"]?.text
        }
        let best = candidates.first { protocolName(of: installed[$0]) == protocolName(of: listener) }
        guard let index = best ?? candidates.first else { return nil }
        return installed.remove(at: index)
    }

    private static func restrictions(of old: YAMLNode, missingIn new: YAMLNode) -> [YAMLNode.Leaf] {
        let defaults = ["enabled": "true", "exclusive": "false", "standby": "false", "bandwidth_limit": "0"]
        return old.leaves.filter {
            restrictingKeys.contains($0.path) && text(of: $0.node) != defaults[$0.path, default: ""]
                && new.value(at: $0.path) == nil
        }
    }

    /// Prints which keys were dropped or changed. A new value may be wider, so the owner sees both.
    private static func printChanges(from old: YAMLNode, to new: YAMLNode) {
        for leaf in old.leaves where new.value(at: leaf.path) == nil {
            print("dropped \(UntrustedText.escaped(leaf.path, for: .terminal)) of \(displayName(of: old))")
        }
        for leaf in old.leaves where restrictingKeys.contains(leaf.path) || leaf.path == "addr" {
            guard let value = new.value(at: leaf.path), text(of: value) != text(of: leaf.node) else { continue }
            print("changed \(leaf.path) of \(displayName(of: old))")
            print("  old: \(displayValue(of: leaf.node, at: leaf.path))")
            print("  new: \(displayValue(of: value, at: leaf.path))")
        }
    }

    /// Omits the values of headers and the credentials in an address, which can be secrets.
    private static func displayValue(of node: YAMLNode, at path: String) -> String {
        var elements = [node]
        if case .sequence(let listed) = node.content { elements = listed }

        let texts = elements.compactMap(\.text).map { text -> String in
            if path.hasPrefix("set_") { return "\(text.prefix { $0 != ":" && $0 != " " }): \(ShownText.mask)" }
            return path == "addr" ? ShownText.masked(text) : text
        }
        return UntrustedText.escaped(texts.joined(separator: ", "), for: .terminal)
    }

    private static func text(of node: YAMLNode) -> String {
        guard case .sequence(let elements) = node.content else { return node.text ?? "" }
        return elements.compactMap(\.text).joined(separator: ",")
    }

    private static func protocolName(of listener: YAMLNode) -> String {
        (ServiceProtocol(rawValue: listener["protocol"]?.text?.lowercased() ?? "") ?? .http).rawValue
    }

    private static func displayName(of listener: YAMLNode) -> String {
        UntrustedText.escaped(listener["endpoint_id"]?.text ?? "", for: .terminal)
    }
}
