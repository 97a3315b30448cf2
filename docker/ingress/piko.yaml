# SPDX-License-Identifier: MIT
# The server behind any of the proxies in this folder. All ports require tokens. To install it:
#   sudo piko server init
#   sudo cp piko.yaml /etc/piko/server.yaml
#   sudo systemctl enable --now piko-server
# The ports listen on loopback, so that clients cannot bypass the proxy. For a cluster or a proxy on another host, use
# private addresses.

secret_file: /etc/piko/secret
state_dir: /var/lib/piko
admin:
  bind_addr: 127.0.0.1:8002
proxy:
  bind_addr: 127.0.0.1:8000
  public_url: https://*.piko.example.com
  trusted_proxies: [127.0.0.1]  # the proxy's address: logs, limits and rules then see clients and agents
upstream:
  bind_addr: 127.0.0.1:8001
