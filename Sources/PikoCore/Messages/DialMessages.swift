// SPDX-License-Identifier: MIT
// The catalogue of errors that a process meets when it dials or starts. Plain values, any thread.

extension Message {
    /// Errors of dials
    static let dialErrors: [Message] = [
        .failure(
            "the host name does not resolve", "DNS has no address for the host.",
            fix: "Correct the name, or check this machine's DNS."),
        .failure(
            "the host name does not resolve: no answer from the DNS server", "The DNS server is unreachable or fails.",
            fix: "Check `/etc/resolv.conf`, and the firewall for port 53."),
        .libraryFailure(
            "connection refused", "Nothing listens at the address, or a firewall rejects it.",
            fix: "Start the server or service, or correct the port."),
        .failure(
            "timed out", "There was no response, usually because a firewall drops the packets.",
            fix: "Allow `remote_addr` in the firewall, or set `connect.proxy_url`."),
        .libraryFailure(
            "host is unreachable", "The host is down, or a router or firewall rejects it.",
            fix: "Check the address, the routes and the VPN."),
        .libraryFailure(
            "network is unreachable", "This machine has no route to the address.",
            fix: "Check its default route and the VPN."),
        .libraryFailure(
            "connection reset by peer", "The other end or a firewall has reset the connection.",
            fix: "If it lasts, check for a firewall that filters by host name."),
        .libraryFailure(
            "address not available", "A dial has no free local port, or this machine lacks the address to listen at.",
            fix: "Widen `net.ipv4.ip_local_port_range`, or correct the address."),
        .libraryFailure(
            "too many open files", "The process has reached its limit of open files.",
            fix: "Raise `LimitNOFILE` or `ulimit -n`."),
        .failure(
            "the peer does not speak TLS", "The port speaks plain HTTP, or a firewall has responded.",
            fix: "Check `first_line`, and the scheme and port of the URL."),
        .failure(
            "the peer ended in the middle of the TLS handshake", "A firewall or ingress has closed the connection.",
            fix: "Allow the host name there."),
        .libraryFailure(
            "the peer's certificate: hostname mismatch", "The certificate is for another host name.",
            fix: "Use a name in `cert_names`, or give the server a certificate for this one."),
        .libraryFailure(
            "the peer's certificate: IP address mismatch", "The URL has an IP address that the certificate lacks.",
            fix: "Use a name in `cert_names`."),
        .libraryFailure(
            "the peer's certificate: unable to get local issuer certificate",
            "The CA is not trusted, or the chain is incomplete.",
            fix: "Set `connect.tls.root_cas` or the listener's `tls.root_cas`, or complete the chain."),
        .libraryFailure(
            "the peer's certificate: self-signed certificate", "No CA has signed the certificate.",
            fix: "Use the certificate as the CA bundle, or pin the server's key."),
        .libraryFailure(
            "the peer's certificate: self-signed certificate in certificate chain",
            "The root CA is not trusted, as with a firewall that inspects TLS.",
            fix: "Add the CA in `cert_issuer` to the CA bundle."),
        .libraryFailure(
            "the peer's certificate: certificate has expired", "`cert_expiry` has passed, by this machine's clock.",
            fix: "Renew the certificate, or correct the clock."),
        .libraryFailure(
            "the peer's certificate: certificate is not yet valid", "This machine's clock is probably behind.",
            fix: "Correct the clock."),
        .libraryFailure(
            "TLS: tlsv13 alert certificate required", "The other end requires mutual TLS (mTLS).",
            fix: "Set `connect.tls.cert` and `connect.tls.key`, or those of the listener."),
        .libraryFailure(
            "TLS: tlsv1 alert protocol version", "The other end supports neither TLS 1.2 nor 1.3.",
            fix: "Enable TLS 1.2 or later there."),
        .failure(
            "the server's public key does not match the pin",
            "Another server has this address, a firewall inspects TLS, or the key is new. No token was sent.",
            fix: "Exempt the address from TLS inspection, or get a new token."),
        .failure(
            "the proxy requires a valid user and password", "The outbound proxy has refused the credentials.",
            fix: "Use `http://USER:PASSWORD@HOST:PORT` as its URL."),
        .failure(
            "the proxy requires {scheme} authentication", "piko supports only Basic authentication.",
            fix: "Run a local relay, such as cntlm or px, and set `connect.proxy_url` to it."),
        .failure(
            "refused with status {status}", "The outbound proxy has refused the CONNECT request.",
            fix: "Ask its operator to allow the server's host and port."),
        .failure(
            "unexpected answer: {reason}", "Another program has responded instead of the server or the proxy.",
            fix: "Check `first_line`, and the port of the URL."),
    ]

    /// Errors at startup
    static let startErrors: [Message] = [
        .libraryFailure(
            "cannot listen at {address}: address already in use", "Another process has this port.",
            fix: "Stop that process, or choose another port."),
        .libraryFailure(
            "cannot listen at {address}: permission denied",
            "The port is below 1024, or the socket's directory is not writable.",
            fix: "Choose another address, or grant `CAP_NET_BIND_SERVICE`."),
        .failure(
            "{key}: expected a readable file, got {path}", "The token file is missing, or this user may not read it.",
            fix: "Correct the path, or the file's owner and mode."),
        .failure(
            "{key}: expected a token of visible ASCII characters in {path}",
            "The file is empty, or has more than the token.",
            fix: "Save only the token in it."),
        .failure(
            "not logged in at {server}: run 'piko login'", "There is no saved login for this server.",
            fix: "Run `piko login`."),
    ]
}
