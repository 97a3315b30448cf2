# SPDX-License-Identifier: MIT
# Default values of the chart, with all names of the chart of Go Piko. See docs/use-cases/kubernetes.md.
# RELEASE is the release name if that contains "piko". Otherwise it is the release name with "-piko" appended.

# Number of nodes. With two or more, a rolling upgrade cuts only long-lived streams, after the grace period.
replicaCount: 3

image:
  repository: piko
  pullPolicy: IfNotPresent
  # Default: the appVersion of the chart.
  tag: ""
  # Such as sha256:…, instead of a tag.
  digest: ""
  # No effect.
  version: ""
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""

serviceAccount:
  create: true
  annotations: {}
  # Default: the name of the release.
  name: ""
  # piko never uses the Kubernetes API.
  automount: false

podAnnotations: {}
podLabels: {}
priorityClassName: ""

# Ports of the nodes.
server:
  # For clients.
  proxyPort: 8000
  # For agents.
  upstreamPort: 8001
  # For metrics, health and status.
  adminPort: 8002
  # For the other nodes, TCP and UDP.
  gossipPort: 8003

# More keys for server.yaml, from docs/reference/configuration.md. They replace keys that the chart sets. Example:
#   config:
#     log: {level: debug}
#     proxy: {limits: {connections: 50000}}
# $NAME stands for an environment variable, see extraEnv. For `ports`, see publicPorts.
# The nodes notice changes within two minutes, without a restart if the key has a ↻ there.
config: {}

# More flags and environment variables of `piko server`.
extraArgs: []
extraEnv: []
envFrom: []
# More volumes, and containers that run before the nodes.
extraVolumes: []
extraVolumeMounts: []
initContainers: []
# More objects, such as a certificate for cert-manager.
extraObjects: []

# Permits ports without authentication, weak keys, and a new release without a volume. It sets the variable PIKO_INSECURE.
insecure: false

# The one secret (secret_file): all ports require tokens, and the nodes encrypt what they send to each other. Without it,
# each port needs keys of its own: see `gossip` and `tokens`.
secret:
  # `helm install` generates the Secret RELEASE-secret. Upgrades, rollbacks and `helm uninstall` leave it as it is.
  create: false
  # Instead, your own Secret with the data key `secret`, as from `openssl rand -hex 32`. Required for `helm template`
  # and Argo CD.
  existingSecret: ""

# Without `secret`: encryption of gossip. `helm install` creates a key if you set none. `helm upgrade` keeps it.
# `helm template` and tools that use it, such as Argo CD, never create one: set existingSecret there.
gossip:
  # A secret with the data key `keys`: 32 bytes in base64 or hex, or several of them with commas in between.
  existingSecret: ""
  # The same as a list. The first key encrypts, all decrypt.
  keys: []
  # Also accept nodes without keys. Needed for one upgrade if you turn keys on in a running cluster.
  acceptUnsealed: false

# For your own issuer: secrets that verify JSON Web Tokens (JWT) signed with HMAC. A port with one requires tokens.
# Set existingSecret, a secret with the data key `hmac_secret_key`, or hmacSecretKey. For public keys and key sets,
# use config.
tokens:
  proxy: {existingSecret: "", hmacSecretKey: ""}
  upstream: {existingSecret: "", hmacSecretKey: ""}
  admin: {existingSecret: "", hmacSecretKey: ""}

# Certificates. A port speaks TLS as soon as it has one. Set existingSecret, a secret of the type kubernetes.io/tls, or
# cert and key, both PEM. You do not need this if an ingress terminates TLS.
# Nodes connect to each other by address, so they must know a name that is in the certificate: serverName.
# With ownAuthority, they trust the CA in the data key ca.crt of existingSecret, where cert-manager writes it.
tls:
  proxy: {existingSecret: "", cert: "", key: "", serverName: "", ownAuthority: false}
  upstream: {existingSecret: "", cert: "", key: ""}
  admin: {existingSecret: "", cert: "", key: "", serverName: "", ownAuthority: false}

# The service for clients and agents, RELEASE-lb. It routes to nodes that are ready.
service:
  # ClusterIP, NodePort or LoadBalancer.
  type: ClusterIP
  # Keeps the ports of `server` off this service, unless `tls` gives them a certificate. Pods reach them at
  # RELEASE-internal. Default: true for a LoadBalancer with `domain`, unless it has `insecure` and no `secret`.
  httpsOnly: null
  annotations: {}
  # More keys of the service's spec, such as loadBalancerClass or loadBalancerSourceRanges. They replace those of the
  # chart, also `ports`.
  spec: {}

# Moves the UDP ports of config.ports to a separate service, RELEASE-udp. Use it if your controller refuses a load
# balancer with both TCP and UDP, as the default one of EKS does.
udpService:
  enabled: false
  # Added to service.annotations, of which it inherits all but names and addresses.
  annotations: {}
  # More keys of its spec. It inherits type, class, source ranges, traffic policy and IP families from `service`.
  spec: {}

# The public domain, such as piko.example.com. Clients reach the endpoint my-app at https://my-app.piko.example.com.
# With the type LoadBalancer, and without ingress and gateway, the nodes serve HTTPS on port 443 themselves. Then agents
# connect there, too, and the nodes get their certificates from Let's Encrypt unless you set tls.proxy.
domain: ""
# Custom domains of endpoints, such as {host: shop.example.com, endpoint: my-shop, tlsSecret: shop-tls}. The secret has the
# certificate for the name. You do not need it if the nodes get their certificates themselves.
hosts: []
# The ingress or gateway routes agents too, so they can connect to https://DOMAIN.
publicAgents: false
# Publishes the ports of config.ports on a LoadBalancer or NodePort service, and opens them in the network policy. They
# require no token: restrict them with an IP allowlist (`networks` in config.access).
publicPorts: false

ingress:
  enabled: false
  className: ""
  annotations: {}
  # If set, even to {}, agents get an Ingress of their own with these annotations instead. A rate limit or a login in
  # `annotations` then applies to clients only.
  agentAnnotations: null
  # A secret with a certificate for DOMAIN and *.DOMAIN.
  tlsSecret: ""

# Routes of the Gateway API.
gateway:
  enabled: false
  # Your gateways, such as [{name: public, namespace: gateways}].
  parentRefs: []
  # Whether the routes turn off the gateway's request timeout with `timeouts`, and, without
  # config.proxy.trusted_headers, drop clients' forwarded headers with a filter. Set false if your gateway refuses
  # either. Default: false if the cluster has the gateway APIs of GKE or AWS and no Envoy Gateway, otherwise true.
  timeouts: null
  # Routes gRPC requests to the service RELEASE-grpc, which the gateway reaches with HTTP/2. Not with tls.proxy.
  grpc: false

# A volume for each node, for state that must survive a restart of the whole cluster: certificates and revocations.
persistence:
  # `helm install` requires this or existingClaim. Kubernetes does not allow changing it later.
  enabled: false
  # Instead, also for an old release: a claim for one volume that all nodes can write (ReadWriteMany).
  existingClaim: ""
  # Set 1Gi for a new release. Each listener takes 4 KiB, so about 25,000 fill 100Mi, and revocations then fail with
  # 507. Kubernetes allows no later change of size and storageClass, so an installed release must keep its values.
  size: 100Mi
  # Default: that of the Kubernetes cluster.
  storageClass: ""

# Time that a pod has to stop. Running requests get 10 seconds less (grace_period in server.yaml).
terminationGracePeriodSeconds: 70

# Kubernetes does not allow changing this later, so a release keeps what it has. New ones get Parallel: with
# OrderedReady, an update that cannot start also blocks the next one. Updates replace one node after the other in both.
# `helm template` cannot know whether a release is new, and prints OrderedReady unless you set this.
podManagementPolicy: ""

readinessProbe:
  httpGet:
    path: /ready
    port: admin
  periodSeconds: 2
livenessProbe:
  httpGet:
    path: /health
    port: admin
  timeoutSeconds: 5
  failureThreshold: 6

# piko reads the memory limit and adapts its buffers.
resources:
  requests:
    cpu: 100m
    memory: 128Mi
  limits:
    memory: 1Gi

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

nodeSelector: {}
tolerations: []
affinity: {}
# Default: the scheduler spreads the nodes over machines and zones.
topologySpreadConstraints: []

# Changes the number of nodes with their CPU usage. Then replicaCount has no effect.
autoscaling:
  enabled: false
  minReplicas: 3
  maxReplicas: 10
  # In percent of resources.requests.cpu.
  targetCPUUtilizationPercentage: 70

# Who may connect to the nodes, each a list of `from` of a NetworkPolicy. The nodes always reach each other.
networkPolicy:
  enabled: false
  # Default: all sources.
  clients: []
  # Default: all sources.
  agents: []
  # Your monitoring and your backend. Default: only the nodes.
  admin: []

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  interval: 30s
  # More keys of the endpoint. For the token: {authorization: {credentials: {name: SECRET, key: token}}}.
  endpoint: {}
