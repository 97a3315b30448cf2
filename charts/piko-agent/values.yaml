# SPDX-License-Identifier: MIT
# Default values of the chart for agents. docs/use-cases/kubernetes.md shows how to use them.

# The address of the servers, such as https://piko.example.com.
url: ""
# The token for the servers. Set existingSecret, a secret with the data key `token`, or the token itself in value.
# Agents read it again for each connection.
token: {existingSecret: "", value: ""}
# Permits a token with an http:// URL, as in a service mesh that encrypts. It sets the variable PIKO_INSECURE.
insecure: false

# Each Service of the release's namespace with the label piko/expose=true becomes an endpoint. For this, the agents get
# permission to list and watch Services there, and to write Events about them.
findServices: true

# Other services and their endpoints, such as {endpoint_id: my-app, addr: "http://my-app:80"}.
# docs/reference/configuration.md lists all keys. The agents notice changes within two minutes, without a restart.
listeners: []

# More keys for agent.yaml, from docs/reference/configuration.md. They replace keys that the chart sets. Example:
#   config:
#     log: {level: debug}
# $NAME stands for an environment variable, see extraEnv.
config: {}

# Number of agents. Each serves all endpoints, so with two, new requests and sessions succeed during a restart.
replicaCount: 2

image:
  repository: piko
  pullPolicy: IfNotPresent
  # Default: the appVersion of the chart.
  tag: ""
  # Such as sha256:…, instead of a tag.
  digest: ""
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""

serviceAccount:
  create: true
  annotations: {}
  # Default: the name of the release.
  name: ""

podAnnotations: {}
podLabels: {}
priorityClassName: ""

# More flags and environment variables of `piko agent`.
extraArgs: []
extraEnv: []
envFrom: []
# More volumes, and containers that run before the agents.
extraVolumes: []
extraVolumeMounts: []
initContainers: []
# More objects, which are installed and removed with the release.
extraObjects: []

# Time that a pod has to stop. Running requests get 10 seconds less (grace_period in agent.yaml). Then open sessions and
# WebSockets are cut. With 3610, pools and dumps have an hour to finish.
terminationGracePeriodSeconds: 70

resources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 256Mi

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
# Default: the agents spread over machines.
topologySpreadConstraints: []
