// SPDX-License-Identifier: MIT
// The catalogue of the kinds of problems. Plain values, any thread.

extension Message {
    /// Kinds
    static let problems: [Message] = [
        .problem(
            .critical, "node_restarts", "A node keeps crashing.",
            fix: "Check its log, exit status, memory limit and liveness probe.",
            texts: ["The node {node} is in a crash loop"]),
        .problem(
            .either, "node_silent", "Gossip does not reach a node. After ten minutes, this is a warning.",
            fix: "Restore the node or its gossip port. If it is gone for good, dismiss the problem.",
            texts: ["The node {node} is unreachable", "{nodes} cannot reach {node}"]),
        .problem(
            .critical, "node_isolated", "A node has not reached any address of `cluster.join` since its start.",
            fix: "Start its peers, or open the gossip port.",
            texts: ["{node} has reached no peer, so revocations may be missing"]),
        .problem(
            .critical, "node_unresponsive",
            "A node's port is open, but requests get no response, or an event loop is blocked.",
            fix: "Check the disk or reader of its log, its CPU, and the MTU between the nodes.",
            texts: ["{nodes} cannot forward requests to {node}"]),
        .problem(
            .either, "port_closed", "Dials to a port of a running node fail. This is critical for the proxy port.",
            fix: "Check the firewall, the advertised address and the TLS settings.",
            texts: [
                "{nodes} cannot forward requests to {node}", "{nodes} cannot reach the admin port of {node}",
                "{nodes} cannot send UDP packets to {node}",
            ]),
        .problem(
            .either, "address_wrong",
            "Another node responds at an advertised address. This is critical for the proxy port.",
            fix: "Give each node an `advertise_addr` that reaches only that node.",
            texts: ["The {port} address {address} leads to another node"]),
        .problem(
            .warning, "gossip_keys_differ", "A host sends gossip that this node cannot decrypt.",
            fix: "Give all nodes the same `secret_file`, or close the port to that host.",
            texts: ["The node at {host} has other gossip keys than {node}"]),
        .problem(
            .either, "access_open", "A node has no access rules, although its peers have some.",
            fix: "Give all nodes the same configuration.", texts: ["{node} allows all clients"]),
        .problem(
            .either, "settings_differ",
            "Nodes differ in settings that must agree. After ten minutes, this is critical.",
            fix: "Finish the rollout, and reload all nodes.", texts: ["{node} differs from {nodes} in {keys}"]),
        .problem(
            .either, "certificate_ends",
            "A certificate expires soon. This is critical if it has expired or is missing.",
            fix: "Replace the files, or correct the cause of the failed ACME order.",
            texts: [
                "The certificate of {name} expires {when}", "Clients cannot use HTTPS for {name}",
                "{node} orders no certificates",
            ]),
        .problem(
            .critical, "disk_full", "Writes to `state_dir` fail or hang.",
            fix: "Free disk space, or make the directory writable.", texts: ["{node} cannot write to its disk"]),
        .problem(
            .either, "limit_reached", "A limit refuses clients. This is critical for a limit of the whole node.",
            fix: "Raise the limit that the problem names, or reduce the load.",
            texts: [
                "{node} refuses {what}", "{node} refuses {what} of the tenant {id}",
                "{node} drops packets on the UDP port {port}",
            ]),
        .problem(
            .either, "token_keys_missing",
            "A JWKS cannot be fetched. This is critical if a port has no earlier keys.",
            fix: "Check `jwks.endpoint` or the workload's `issuer`, and the network path to it.",
            texts: ["{node} cannot read its JSON Web Key Set", "{node} has no keys of the issuer {issuer}"]),
        .problem(
            .warning, "sso_unavailable", "New logins fail, because the provider does not respond properly.",
            fix: "Check `login.issuer`, and the network path to it.", texts: ["The SSO provider is unavailable"]),
        .problem(
            .critical, "device_refused", "A device has neither persistent storage nor an id.",
            fix: "Set `connect.device_id` on it.", texts: ["Devices without persistent storage are refused"]),
        .problem(
            .either, "agents_refused",
            "Agents are refused repeatedly. This is critical if an endpoint has lost its agent.",
            fix: "Look up the error under Error responses.", texts: ["The agent {agent} is refused: {error}"]),
        .problem(
            .either, "agent_restarts", "An agent has crashed three times in ten minutes.",
            fix: "Check its log, exit status and memory limit.", texts: ["The agent {agent} is in a crash loop"]),
        .problem(
            .either, "tunnels_cut", "A running agent has lost its tunnels three times in ten minutes.",
            fix: "Check the timeouts of load balancers, proxies and firewalls in between.",
            texts: ["The agent {agent} loses its tunnels repeatedly"]),
        .problem(
            .critical, "requests_fail", "Requests to an endpoint, or to the whole cluster, fail.",
            fix: "Look up the error under Error responses, or read the service's log.",
            texts: ["{n} of {m} requests to {endpoint} failed in the last minute"]),
        .problem(
            .either, "requests_unanswered", "Clients give up while they wait for a response.",
            fix: "Check the agent or service that the problem names.",
            texts: ["Requests to {endpoint} get no response"]),
        .problem(
            .either, "requests_refused", "The service or piko refuses clients that had been served.",
            fix: "Check the service's limits, and recent changes of keys, rules and the ingress.",
            texts: [
                "{n} of {m} requests to {endpoint} were refused in the last minute",
                "Requests to {endpoint} have succeeded, but now most are refused",
            ]),
        .problem(
            .either, "agent_fails",
            "Requests through one of several agents fail. This is critical once retries do not hide it.",
            fix: "Check that agent's service, or stop the agent.",
            texts: ["{n} of {m} requests to {endpoint} through the agent {agent} failed in the last minute"]),
        .problem(
            .either, "caller_fails", "The requests of one client fail. This is critical for the main client.",
            fix: "Check that client's token and requests.",
            texts: ["{n} of {m} requests of the caller {name} failed in the last minute"]),
        .problem(
            .warning, "reload_rejected", "A node still uses its old configuration.",
            fix: "Correct the file, and reload it.", texts: ["{node} has rejected its new configuration"]),
        .problem(
            .warning, "agent_outage", "An agent has reconnected after 10 s or more, and reports its error.",
            fix: "Correct that error if it recurs.", texts: ["The agent {agent} has reconnected after an outage"]),
        .problem(
            .warning, "no_second_node", "All dials of an agent arrive at one node.",
            fix: "Restore the other nodes behind its URL, and balance agents by round robin.",
            texts: ["The agent {agent} cannot reach a second node"]),
        .problem(
            .warning, "notify_fails", "Alerts do not arrive.", fix: "Check `notify.url`, and the network path to it.",
            texts: ["{node} cannot deliver alerts to notify.url"]),
        .problem(
            .warning, "files_refused", "A node still uses its old certificate.",
            fix: "Read its log, and replace the files.", texts: ["{node} cannot use its new certificate files"]),
        .problem(
            .warning, "key_changed", "A server with `address` has a new TLS key, which earlier tokens do not match.",
            fix: "Put the previous files of `proxy.tls` back. If you planned the change, restart the node.",
            texts: ["{node} has a new TLS key"]),
        .problem(
            .either, "token_ends",
            "A token in use expires soon. This is critical on its last day, or if it is invalid now.",
            fix: "Issue a new token, or restore a secret that was removed too early.",
            texts: [
                "The token of {name} expires {when}", "The token of {name} would be refused now",
                "The device key {name} expires {when}",
            ]),
        .problem(
            .either, "identity_shared", "Two nodes or two devices have one identity. This is critical for nodes.",
            fix: "Give each node a unique `cluster.node_id`. Revoke a cloned device.",
            texts: ["Two nodes have the id {id}", "Two machines use the token of {device}"]),
        .problem(
            .warning, "clock_differs", "A node's clock differs by over 30 s.", fix: "Synchronize the clocks with NTP.",
            texts: ["The clock of {node} is {time} ahead of the others"]),
        .problem(
            .either, "versions_differ", "Nodes run different versions. This is critical if one lacks a feature in use.",
            fix: "Upgrade the older nodes.",
            texts: [
                "The nodes have run different versions for more than a day", "{node} does not enforce {feature}",
                "{node} sends requests for path routes to the wrong agents",
            ]),
        .problem(
            .warning, "no_agents", "The cluster has no tunnel.", fix: "Start an agent.",
            texts: ["No agent is connected"]),
        .problem(
            .either, "agent_gone",
            "An endpoint has lost its agents. This is critical if requests fail, or most agents are gone.",
            fix: "Start the agent, or read its log. If most are gone, check the ingress.",
            texts: [
                "The agent {agent} is offline: {endpoint} has no agent left",
                "{n} of {m} agents have disconnected within a minute",
            ]),
        .problem(
            .either, "service_ill", "A service fails its health check. This is critical if requests fail.",
            fix: "Check the service, and the listener's `health`.",
            texts: ["The service of {endpoint} behind the agent {agent} is unhealthy"]),
    ]
}
