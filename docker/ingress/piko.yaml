# SPDX-License-Identifier: MIT
# The server behind any of the proxies in this folder. Start it with
#   piko server --config.path piko.yaml --config.expand-env
# Generate each secret with `openssl rand -hex 32`. If both were the same, a client's token could serve endpoints.

proxy:
  public_url: https://*.piko.example.com
  trusted_proxies: [127.0.0.1]  # the proxy's address: logs, limits and rules then see clients and agents
  auth: {hmac_secret_key: $CLIENT_SECRET}
upstream:
  auth: {hmac_secret_key: $AGENT_SECRET}
