// SPDX-License-Identifier: MIT
// The catalogue of error responses of the admin port and of local ports. Plain values, any thread.

extension Message {
    /// Admin API
    static let adminErrors: [Message] = [
        .response(
            400, "{name}: expected {what}, got {value}", "A parameter or a field of the body is invalid.",
            fix: "Send what the text expects."),
        .response(
            400, "expected the parameters of a page", "A request that only nodes send lacks its parameters.",
            fix: "Use `/status/fleet`."),
        .response(
            400, "name longer than {limit} bytes", "The name to revoke is too long.",
            fix: "Revoke the token's id instead."),
        .response(
            400, "name too long or empty", "The name to revoke is too long or empty.",
            fix: "Give a subject or a token's id."),
        .response(
            400, "expected the name of one agent, person or token, got a {kind}",
            "A revocation takes no pattern or group.", fix: "Revoke each subject, or change the access rules."),
        .response(
            401, "token for endpoints only", "The token is for agents or clients.",
            fix: "Use a token from `piko token admin`."),
        .response(
            401, "token without the claim piko.scope", "A token of a JWKS gets only what its `piko` claim names.",
            fix: "Have the issuer add the claim, or set `admin.auth.require_endpoints: false`."),
        .response(
            401, "token required: admin.allow is not set", "The admin port accepts no SSO logins.",
            fix: "Use an admin token, or set `admin.allow`."),
        .response(
            401, "admin.allow does not name {user}", "The SSO user is not an operator.",
            fix: "Add the user to `admin.allow`."),
        .response(
            401, "the login has ended: log in again", "The SSO session has expired.", fix: "Log in again.",
            shown: "the SSO session has expired: run 'piko login URL'"),
        .response(
            403, "orders need a token", "Changes need authentication, which the admin port does not have.",
            fix: "Set `secret_file`, `admin.auth` or `admin.allow`.",
            shown: "this command needs authentication: set secret_file, admin.auth or admin.allow on the server"),
        .response(
            403, "orders need admin.auth: give it a key",
            "Changes need authentication, which the admin port does not have.",
            fix: "Set `secret_file`, `admin.auth` or `admin.allow`.",
            shown: "this command needs authentication: set secret_file, admin.auth or admin.allow on the server"),
        .response(
            403, "the scope read changes nothing", "The token may only read.",
            fix: "Use a token with a wider `--scope`."),
        .response(
            403, "the scope tenants changes only existing tenants, and revokes their recorded tokens",
            "The token's scope does not cover this change.", fix: "Use a token with `--scope all`."),
        .response(
            403, "changing tenants needs single sign-on (SSO) with admin.allow, or 'piko token admin --scope tenants'",
            "The token's scope does not cover tenants.", fix: "Use such a login or token."),
        .response(
            403, "keeping tokens needs the scope all", "The token's scope does not cover `keep-tokens`.",
            fix: "Use a token with `--scope all`."),
        .response(
            403, "an operator has revoked {tenant}", "The scope `tenants` cannot undo an operator's revocation.",
            fix: "Ask an operator to restore it."),
        .response(
            404, "nobody can log in here", "The admin port has no single sign-on.",
            fix: "Use a token, or set `admin.allow`."),
        .response(
            404, "no node {id}", "The cluster has no node with this id.",
            fix: "List them with `piko server status cluster nodes`."),
        .response(
            404, "this node is {id}, not {other}", "Another node responds at the peer's admin address.",
            fix: "Correct `admin.advertise_addr`."),
        .response(
            404, "no unreachable node {id}", "No problem about this node can be dismissed.",
            fix: "Copy the id from `piko server status problems`."),
        .response(
            404, "no route {route}", "No such path route is reserved.", fix: "List them with `piko server routes`."),
        .response(
            409, "an agent serves {route}: stop it first", "A route with an agent cannot be released.",
            fix: "Stop the agent."),
        .response(
            409, "the other nodes would not know: set cluster.gossip.keys on all of them, which also encrypts gossip",
            "Nodes share changes only over encrypted gossip.",
            fix: "Give all nodes the same `secret_file`, or this key."),
        .response(
            409, "expected two devices of one tenant", "The devices to swap belong to different tenants.",
            fix: "Check both names."),
        .response(
            409, "expected two devices whose names begin alike", "The devices to swap have different prefixes.",
            fix: "Check both names.", shown: "expected two devices whose names have the same prefix"),
        .response(
            409, "{name} is locked out: let it in again first", "One of the devices is revoked.",
            fix: "Restore it with `piko server revoke NAME --undo`.",
            shown: "{name} is revoked: restore it with --undo first"),
        .response(
            409, "no device of the name {name} was here", "No device with this name has connected.",
            fix: "Check the name.", shown: "no device of the name {name} has connected"),
        .response(
            409, "one of both has an agent of an earlier version", "One of the devices runs an older agent.",
            fix: "Upgrade it.", shown: "one of the devices runs an older agent: upgrade it first"),
        .response(
            409, "too many devices have swapped their names", "The shared table has no room for another swap.",
            fix: "Revoke the clone instead."),
        .response(
            409, "no node would store this change: {reason}. To allow it: --insecure on the server",
            "No reachable node has a writable `state_dir`, so nothing was changed.",
            fix: "Set `state_dir`, or repair its disk."),
        .response(
            421, "host not served: name it in admin.hosts", "The admin port does not accept this `Host`.",
            fix: "Add the name to `admin.hosts`."),
        .response(
            502, "node unreachable: {reason}", "The peer's admin port does not respond, or has no address.",
            fix: "Check the peer, and its `admin.advertise_addr`."),
        .response(
            503, "too many questions under way", "Too many requests to other nodes are in flight.", fix: "Retry.",
            shown: "too many requests to other nodes are in flight: try again"),
        .response(
            503, "too many names are locked out: let some in again",
            "There are too many revocations: restore some first.",
            fix: "Restore subjects whose tokens have expired.",
            shown: "too many revocations: restore some with --undo"),
        .response(
            503, "too many event streams", "The node is at its limit of event streams.",
            fix: "Close streams, or use another node."),
        .response(
            503, "the shared table is full", "The shared table has no room for this entry.",
            fix: "Remove entries that you no longer need."),
        .response(
            503, "this node has not read the shared table yet", "The node has just started, or reaches no peer.",
            fix: "Retry, or use another node."),
        .response(
            507, "the change is in effect, but no node stores it: {reason}. To allow it: --insecure on the server",
            "The nodes enforce the change, but a restart of all of them would undo it.",
            fix: "Set `state_dir` or repair its disk, and repeat the change."),
    ]

    /// Admin API: tenants
    static let tenantsErrors: [Message] = [
        .response(
            403,
            "an old secret has signed this admin token: reload the nodes with the new line first, then "
                + "get a new token with 'piko token admin'", "`keep-tokens` needs a token of the new secret.",
            fix: "Follow the text."),
        .response(404, "missing id", "The path has no tenant id.", fix: "Use `/tenants/ID`."),
        .response(404, "no tenant {id}", "No such tenant exists.", fix: "List them with `piko server tenant list`."),
        .response(
            404, "no such tenant", "The tenant to suspend or restore does not exist.",
            fix: "List them with `piko server tenant list`."),
        .response(
            409, "tenants use the keys of upstream.auth: give it a key", "The server requires no tokens from agents.",
            fix: "Set `secret_file`, or a key in `upstream.auth`."),
        .response(
            409, "names of {id} belong to the tenant {other} in upstream.tenants",
            "A tenant of the configuration has these endpoints.", fix: "Choose another id."),
        .response(
            409, "names of {id} belong to a rule of serve", "A rule of `serve` has these endpoints.",
            fix: "Choose another id, or narrow the rule."),
        .response(
            409, "{endpoint} belongs to the agent {name}: choose another id, or revoke it",
            "Another agent has served one of the tenant's endpoints.", fix: "Choose another id, or revoke the agent."),
        .response(
            409, "{endpoint} belongs to a connected agent", "Another agent serves one of the tenant's endpoints.",
            fix: "Choose another id, or stop the agent."),
        .response(
            409, "{setting}: choose another id, or add the tenant first",
            "`hosts`, `ports` or an `everyone` rule names one of the tenant's endpoints.",
            fix: "Choose another id. If the endpoint is meant for the tenant, add the tenant before that setting."),
        .response(
            409, "{nodes} would not enforce tenants: too old, or without cluster.gossip.keys",
            "These nodes do not support tenants.", fix: "Upgrade them, and give them the same `secret_file`."),
        .response(
            409, "{nodes} would refuse kept tokens: upgrade first", "These nodes do not support `keep-tokens`.",
            fix: "Upgrade them."),
        .response(
            409, "a restart would end the kept tokens: {reason}", "No node can store the tokens.",
            fix: "Set `state_dir`, or repair its disk."),
        .response(
            409, "there is no old secret: put the new line first, and the old one below it",
            "No rotation is in progress.", fix: "Add the new secret, and reload the nodes."),
        .response(
            412, "tenant {id} exists", "The request has `If-None-Match: *`, and the id is taken.",
            fix: "Choose another id."),
        .response(
            503, "not all tokens are kept: {reason}", "Some of the records were not stored or replicated.",
            fix: "Correct the reason, and run `keep-tokens` again."),
    ]

    /// Local ports of agents and forwards
    static let localErrors: [Message] = [
        .response(
            400, "malformed or incomplete body", "The client of the forward's proxy sent an invalid body.",
            fix: "Correct the client."),
        .response(
            502, "malformed response", "The target of the forward's proxy sent an invalid response.",
            fix: "Correct the service, or use `CONNECT` or SOCKS5."),
        .response(
            502, "the connection to the service closed", "The target of the forward's proxy closed the connection.",
            fix: "Read the logs of the service and the agent."),
        .response(
            503, "too many connections: raise proxy.max_connections", "The forward's proxy is at its limit.",
            fix: "Raise `proxy.max_connections`."),
        .response(503, "the agent is starting", "`/ready`: the agent has not set up its listeners yet.", fix: "Retry."),
        .response(
            503, "the services are not known yet", "`/ready`: the agent has not listed the Kubernetes Services yet.",
            fix: "Retry, and read the agent's log."),
        .response(
            503, "{count} endpoints without a tunnel: {endpoints}", "`/ready`: these listeners are not connected.",
            fix: "Run `piko agent status`."),
        .response(
            503, "a loop does not respond", "An event loop of the agent is blocked.",
            fix: "Check the disk of its log, or restart the agent."),
    ]

    /// Inspector
    static let inspectorErrors: [Message] = [
        .response(400, "the head is malformed", "The edited request has no valid head.", fix: "Correct the request."),
        .response(
            400, "the body is incomplete", "The edited request's body is shorter than its length.",
            fix: "Correct the body or its length."),
        .response(
            400, "a WebSocket cannot be sent again", "The edited request is an upgrade.", fix: "Remove `Upgrade`."),
        .response(
            401, "expected the secret from the terminal", "The address lacks the inspector's secret.",
            fix: "Open the link that the agent has printed."),
        .response(404, "no such request", "The request is no longer recorded.", fix: "Send it again."),
        .response(
            404, "no such request in 25 s", "No matching request has arrived while the call waited.",
            fix: "Repeat the call."),
        .response(
            409, "not compressed", "The body to unpack has no `Content-Encoding`.", fix: "Fetch it without `unpack`."),
        .response(
            409, "A WebSocket cannot be replayed.", "The recorded request is an upgrade.",
            fix: "Connect again with the client."),
        .response(
            409, "The request is still arriving.", "Its body is not complete yet.", fix: "Wait, and replay it then."),
        .response(
            409, "The body was too large to record, so it cannot be replayed.",
            "The inspector has only the start of the body.", fix: "Send it again with the client."),
        .response(
            409, "A truncated request cannot be replayed.", "The client did not send the whole body.",
            fix: "Send it again with the client."),
        .response(
            410, "the agent no longer serves this endpoint", "The request's listener was removed.",
            fix: "Add the listener again."),
        .response(
            421, "open this page as localhost", "The inspector accepts only local host names.",
            fix: "Use `localhost`, through `ssh -L` if necessary."),
    ]
}
