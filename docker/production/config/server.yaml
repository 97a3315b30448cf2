# SPDX-License-Identifier: MIT
# The configuration of every node. compose.yaml sets the variables; for a secret, NAME_FILE names its file.

# The first rule that matches an endpoint applies. Replace the domain and the groups with your own.
access:
  - {endpoints: ["db-*"], allow: ["group:dba", token]}
  - {endpoints: ["*"], allow: ["*@example.com", token]}

login:
  issuer: $LOGIN_ISSUER
  client_id: $LOGIN_CLIENT_ID
  client_secret: $LOGIN_CLIENT_SECRET

# compose.yaml sets secret_file, from which all keys derive.
proxy:
  advertise_addr: ${NODE_ADDRESS}:8000
  public_url: https://*.${DOMAIN}
  domains: $DOMAIN
  trusted_proxies: $INGRESS
admin:
  advertise_addr: ${NODE_ADDRESS}:8002
  allow: ["group:operators"]

cluster:
  node_id: $NODE_ID
  join: [$NODE_1, $NODE_2, $NODE_3]
  gossip:
    advertise_addr: ${NODE_ADDRESS}:8003

state_dir: $STATE_DIRECTORY
