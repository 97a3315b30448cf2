# SPDX-License-Identifier: MIT
# Sets of chart values that releases have accepted. packaging/test_chart_releases.py renders each with the chart of these
# releases and with today's. No set is removed; a new release adds its commit to each set that it accepts.
# `dropped`: ports that the load balancer no longer has without `publicPorts`.
# `open`: a port has no authentication, so the set needs `insecure` since 0.10.0.
defaults:
  releases: [e224ecb, 896c463, 4317ac3a, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values: {}
ingress:
  releases: [e224ecb, 896c463, 4317ac3a, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values:
    domain: piko.example.com
    publicAgents: true
    tokens: &tokens {upstream: {existingSecret: agents}}
    ingress: {enabled: true, tlsSecret: web}
    networkPolicy: {enabled: true}
gateway:
  releases: [e224ecb, 896c463, 4317ac3a, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values: {domain: piko.example.com, gateway: {enabled: true, parentRefs: [{name: public}]}}
gateway with gRPC:
  releases: [9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values: {domain: piko.example.com, gateway: {enabled: true, grpc: true, parentRefs: [{name: public}]}}
load balancer:
  releases: [e224ecb, 896c463, 4317ac3a, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values: {service: &balancer {type: LoadBalancer}, tokens: *tokens}
internal load balancer:
  releases: [e224ecb, 896c463, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values:
    service: {type: LoadBalancer, annotations: {service.beta.kubernetes.io/azure-load-balancer-internal: "true"}}
domain without certificates:
  releases: [e224ecb, 896c463, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values: {service: *balancer, tokens: *tokens, domain: piko.example.com}
domain with a certificate:
  releases: [e224ecb, 896c463, 4317ac3a, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values:
    service: *balancer
    tokens: *tokens
    domain: piko.example.com
    tls: &tls {proxy: {existingSecret: web, serverName: piko.example.com}}
domain on port 443:
  releases: [e224ecb, 896c463, 4317ac3a, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values: {service: *balancer, tokens: *tokens, domain: piko.example.com, tls: *tls, server: {proxyPort: 443}}
domain on port 8080:
  releases: [e224ecb, 896c463, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values: {service: *balancer, tokens: *tokens, domain: piko.example.com, tls: *tls, server: {proxyPort: 8080}}
domain with automatic certificates:
  releases: [4317ac3a, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values:
    service: *balancer
    tokens: *tokens
    domain: piko.example.com
    persistence: {enabled: true}
    gossip: &gossip {existingSecret: keys}
    hosts: [{host: shop.example.com, endpoint: shop}]
config.domain:
  releases: [896c463, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values: {config: {domain: piko.example.com}, tokens: *tokens, gossip: *gossip, persistence: {enabled: true}}
config.ports inside the cluster:
  releases: [896c463, 4317ac3a, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values: {config: &ports {ports: [{addr: ":5432", endpoint_id: db}]}}
config.ports with a load balancer:
  releases: [896c463, 4317ac3a, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values: {config: *ports, service: *balancer, tokens: *tokens}
  dropped: [5432]
public ports:
  releases: [69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values: {config: *ports, service: *balancer, tokens: *tokens, publicPorts: true}
variables in config:
  releases: [896c463, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values:
    config: {ports: [{addr: $DB, endpoint_id: db}], proxy: {bind_addr: $ADDR}, access: $RULES}
    extraEnv:
      - {name: DB, value: ":5432"}
      - {name: ADDR, value: ":8000"}
      - {name: RULES, value: '[{endpoints: ["*"], allow: [everyone]}]'}
own volume named secrets:
  releases: [896c463, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values:
    tokens: *tokens
    extraVolumes: [{name: secrets, secret: {secretName: own}}]
    extraVolumeMounts: [{name: secrets, mountPath: /secrets}]
one secret:
  releases: [e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  values: {secret: {existingSecret: piko}, persistence: {enabled: true}}
pinned image:
  releases: [e224ecb, 896c463, 4317ac3a, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  open: true
  values: {image: {tag: 0.1.0}, tokens: *tokens, gossip: *gossip}
agents:
  chart: piko-agent
  releases: [4317ac3a, 69a3162c, e0f1efda, 9ec24a4e, 78a0b5f6, 2fa2d165, 31f96115, 0dea2f36]
  values:
    url: https://piko.example.com
    token: {existingSecret: agent}
    listeners: [{endpoint_id: web, addr: "http://web:80"}]
separate keys:
  releases: [31f96115, 0dea2f36]
  values:
    tokens: {proxy: {existingSecret: clients}, upstream: {existingSecret: agents}, admin: {existingSecret: operators}}
    gossip: *gossip
