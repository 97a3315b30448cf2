# SPDX-License-Identifier: MIT
# For Envoy Gateway and a release named piko. Pass it after your gateway's values. Helm replaces lists, so merge
# extraObjects with your own. Written from Envoy Gateway's documentation: only a plain Envoy has run the
# circuit breakers and the protocol.
# For HTTP/2 uploads from distant clients, also set `http2.initialStreamWindowSize: 1Mi` in the ClientTrafficPolicy of
# your Gateway. The default is 64 KiB in each round trip.
gateway: {grpc: false}  # useClientProtocol covers it
networkPolicy:
  clients:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: envoy-gateway-system}}
extraObjects:
  - apiVersion: gateway.envoyproxy.io/v1alpha1
    kind: BackendTrafficPolicy
    metadata: {name: piko}
    spec:
      targetSelectors:
        - {group: gateway.networking.k8s.io, kind: HTTPRoute, matchLabels: {app.kubernetes.io/instance: piko}}
      # Each tunnel holds a connection and a request. The defaults are 1,024.
      circuitBreaker: {maxConnections: 100000, maxParallelRequests: 100000, maxPendingRequests: 100000}
      # HTTP/2 for gRPC, and HTTP/1.1 for WebSockets. Declaring the whole port as h2c breaks forwards.
      useClientProtocol: true
      # Below piko's idle timeout, or a request can meet a closing connection. The default is 1 hour.
      timeout: {http: {connectionIdleTimeout: 4m}}
