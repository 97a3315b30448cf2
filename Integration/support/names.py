# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_names.py that other tests use, too.



DOMAIN = "piko.example.com"
WILDCARD = f"DNS:*.{DOMAIN},IP:127.0.0.1"


def configure(path, *hosts):
    """Writes a server's file. `hosts`: name, endpoint and the identity of the name's own certificate, or None."""
    lines = [f"proxy: {{domains: [{DOMAIN}]}}", "hosts:"]
    for host, endpoint, own in hosts:
        lines.append(f"  - host: '{host}'\n    endpoint_id: {endpoint}")
        lines += [f"    tls: {{cert: {own.cert}, key: {own.key}}}"] if own else []
    path.write_text("\n".join(lines) + "\n")
