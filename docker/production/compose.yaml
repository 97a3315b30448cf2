# SPDX-License-Identifier: MIT
# A production cluster: three nodes behind HAProxy, with TLS, tokens, SSO, access rules, encrypted gossip and state.
# `./init` creates the secrets and .env. Then run `docker compose up -d`.
# podman-compose 1.6 works too; 1.0 cannot assign the fixed addresses.

name: piko-production

x-node: &node
  image: ${PIKO_IMAGE:-localhost/piko}
  command: server --config.path /etc/piko/server.yaml --config.expand-env --secret-file /run/secrets/secret
  secrets: [secret, login_client_secret]
  read_only: true
  cap_drop: [ALL]
  stop_grace_period: 70s  # longer than grace_period
  restart: always  # with unless-stopped, Docker may take `kill -s HUP` for a stop, and not start the node at boot

x-cluster: &cluster
  DOMAIN: ${DOMAIN:?run ./init first}
  INGRESS: 172.29.80.10
  NODE_1: 172.29.80.11
  NODE_2: 172.29.80.12
  NODE_3: 172.29.80.13

x-settings: &settings
  <<: *cluster
  STATE_DIRECTORY: /var/lib/piko
  LOGIN_ISSUER: ${LOGIN_ISSUER}
  LOGIN_CLIENT_ID: ${LOGIN_CLIENT_ID}
  LOGIN_CLIENT_SECRET_FILE: /run/secrets/login_client_secret

# Only the ingress is public. The admin port of each node is published on this host's loopback address.
services:
  node-1:
    <<: *node
    build: {context: ../.., dockerfile: docker/Dockerfile}  # only here: parallel builds of one image collide
    environment: {<<: *settings, NODE_ID: node-1, NODE_ADDRESS: 172.29.80.11}
    networks: {cluster: {ipv4_address: 172.29.80.11}}
    ports: ["127.0.0.1:8002:8002"]
    volumes: ["./config:/etc/piko:ro", "state-1:/var/lib/piko"]
  node-2:
    <<: *node
    environment: {<<: *settings, NODE_ID: node-2, NODE_ADDRESS: 172.29.80.12}
    networks: {cluster: {ipv4_address: 172.29.80.12}}
    ports: ["127.0.0.1:8012:8002"]
    volumes: ["./config:/etc/piko:ro", "state-2:/var/lib/piko"]
  node-3:
    <<: *node
    environment: {<<: *settings, NODE_ID: node-3, NODE_ADDRESS: 172.29.80.13}
    networks: {cluster: {ipv4_address: 172.29.80.13}}
    ports: ["127.0.0.1:8022:8002"]
    volumes: ["./config:/etc/piko:ro", "state-3:/var/lib/piko"]

  ingress:
    image: docker.io/library/haproxy:3.2.26-alpine
    environment: {<<: *cluster, CERTIFICATE: /run/secrets/certificate}
    secrets: [certificate]
    networks: {cluster: {ipv4_address: 172.29.80.10}}
    ports: ["443:443"]
    volumes: ["./config:/usr/local/etc/haproxy:ro"]
    sysctls: {net.ipv4.ip_unprivileged_port_start: 0}  # HAProxy does not run as root
    cap_drop: [ALL]
    restart: always

# Addresses are fixed, because proxy.trusted_proxies must name the ingress and no other host.
networks:
  cluster:
    ipam: {config: [{subnet: 172.29.80.0/24}]}

volumes: {state-1: {}, state-2: {}, state-3: {}}

secrets:
  certificate: {file: ./secrets/certificate.pem}
  login_client_secret: {file: ./secrets/login_client_secret}
  secret: {file: ./secrets/secret}
