# A private piko server. 'piko server --help-all' lists all settings.
address: 127.0.0.1:12443
proxy:
  tls:
    cert: /etc/piko/tls.crt
    key: /etc/piko/tls.key

# Signs all tokens and encrypts gossip. Back it up. All nodes of a cluster need the same file.
secret_file: /etc/piko/secret

# Keeps tenants, revocations and certificates.
state_dir: /etc/piko/state

# The first rule that matches an endpoint applies. To make a web app public, uncomment its rule.
access:
  # - {endpoints: [my-app], allow: [everyone]}
  - {endpoints: ["*"], allow: [token]}
