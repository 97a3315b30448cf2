# SPDX-License-Identifier: MIT
# For GKE's global external gateway and a release named piko. Pass it after your
# gateway's values. Helm replaces lists, so merge extraObjects with your own. Written from GKE's documentation; not run.
gateway:
  timeouts: false
  grpc: false  # to enable it, repeat both policies for the Service piko-grpc
# Google's proxies and health checks. For a regional gateway, add your proxy-only subnet to both lists.
networkPolicy:
  clients: [{ipBlock: {cidr: 35.191.0.0/16}}, {ipBlock: {cidr: 130.211.0.0/22}}]
config:
  proxy:
    trusted_proxies: [35.191.0.0/16, 130.211.0.0/22]  # add the gateway's address, or piko takes it for the client IP
extraObjects:
  # GKE ignores the readiness probe, and expects 200 at / by default.
  - apiVersion: networking.gke.io/v1
    kind: HealthCheckPolicy
    metadata: {name: piko}
    spec:
      targetRef: {group: "", kind: Service, name: piko-lb}  # with service.httpsOnly: piko-internal, also below
      default:
        config: {type: HTTP, httpHealthCheck: {portSpecification: USE_SERVING_PORT, requestPath: /_piko/ready}}
  # By default, responses and idle WebSockets end after 30 seconds.
  - apiVersion: networking.gke.io/v1
    kind: GCPBackendPolicy
    metadata: {name: piko}
    spec:
      targetRef: {group: "", kind: Service, name: piko-lb}
      default: {timeoutSec: 86400, connectionDraining: {drainingTimeoutSec: 70}}
