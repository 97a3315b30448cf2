# SPDX-License-Identifier: MIT
# Sets of chart values that the previous release accepts. packaging/test_chart_releases.py renders each with that
# release's chart and with today's.
# `dropped`: ports that the load balancer no longer has without `publicPorts`.
# `open`: a port has no authentication, so the set needs `insecure` since 0.10.0.
defaults:
  open: true
  values: {}
ingress:
  open: true
  values:
    domain: piko.example.com
    publicAgents: true
    tokens: &tokens {upstream: {existingSecret: agents}}
    ingress: {enabled: true, tlsSecret: web}
    networkPolicy: {enabled: true}
gateway:
  open: true
  values: {domain: piko.example.com, gateway: {enabled: true, parentRefs: [{name: public}]}}
gateway with gRPC:
  open: true
  values: {domain: piko.example.com, gateway: {enabled: true, grpc: true, parentRefs: [{name: public}]}}
load balancer:
  open: true
  values: {service: &balancer {type: LoadBalancer}, tokens: *tokens}
internal load balancer:
  open: true
  values:
    service: {type: LoadBalancer, annotations: {service.beta.kubernetes.io/azure-load-balancer-internal: "true"}}
domain without certificates:
  open: true
  values: {service: *balancer, tokens: *tokens, domain: piko.example.com}
domain with a certificate:
  open: true
  values:
    service: *balancer
    tokens: *tokens
    domain: piko.example.com
    tls: &tls {proxy: {existingSecret: web, serverName: piko.example.com}}
domain on port 443:
  open: true
  values: {service: *balancer, tokens: *tokens, domain: piko.example.com, tls: *tls, server: {proxyPort: 443}}
domain on port 8080:
  open: true
  values: {service: *balancer, tokens: *tokens, domain: piko.example.com, tls: *tls, server: {proxyPort: 8080}}
domain with automatic certificates:
  open: true
  values:
    service: *balancer
    tokens: *tokens
    domain: piko.example.com
    persistence: {enabled: true}
    gossip: &gossip {existingSecret: keys}
    hosts: [{host: shop.example.com, endpoint: shop}]
config.domain:
  open: true
  values: {config: {domain: piko.example.com}, tokens: *tokens, gossip: *gossip, persistence: {enabled: true}}
config.ports inside the cluster:
  open: true
  values: {config: &ports {ports: [{addr: ":5432", endpoint_id: db}]}}
config.ports with a load balancer:
  open: true
  values: {config: *ports, service: *balancer, tokens: *tokens}
  dropped: [5432]
public ports:
  open: true
  values: {config: *ports, service: *balancer, tokens: *tokens, publicPorts: true}
variables in config:
  open: true
  values:
    config: {ports: [{addr: $DB, endpoint_id: db}], proxy: {bind_addr: $ADDR}, access: $RULES}
    extraEnv:
      - {name: DB, value: ":5432"}
      - {name: ADDR, value: ":8000"}
      - {name: RULES, value: '[{endpoints: ["*"], allow: [everyone]}]'}
own volume named secrets:
  open: true
  values:
    tokens: *tokens
    extraVolumes: [{name: secrets, secret: {secretName: own}}]
    extraVolumeMounts: [{name: secrets, mountPath: /secrets}]
one secret:
  values: {secret: {existingSecret: piko}, persistence: {enabled: true}}
pinned image:
  open: true
  values: {image: {tag: latest}, tokens: *tokens, gossip: *gossip}
agents:
  chart: piko-agent
  values:
    url: https://piko.example.com
    token: {existingSecret: agent}
    listeners: [{endpoint_id: web, addr: "http://web:80"}]
separate keys:
  values:
    tokens: {proxy: {existingSecret: clients}, upstream: {existingSecret: agents}, admin: {existingSecret: operators}}
    gossip: *gossip
