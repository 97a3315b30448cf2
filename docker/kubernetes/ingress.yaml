# SPDX-License-Identifier: MIT
# TLS for the agents and clients of server.yaml, through the default ingress controller. Set your domain, then:
#   kubectl create secret tls piko-web --cert cert.pem --key key.pem
#   kubectl apply -f ingress.yaml
# In server.yaml, add proxy.trusted_proxies with your controller's addresses. Otherwise clients can forge forwarded headers.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: piko
spec:
  tls:
    - {secretName: piko-web, hosts: [piko.example.com, "*.piko.example.com"]}
  rules:
    - host: piko.example.com
      http:
        paths:
          - {path: /piko, pathType: Prefix, backend: {service: {name: piko-lb, port: {name: upstream}}}}
          - {path: /, pathType: Prefix, backend: {service: {name: piko-lb, port: {name: proxy}}}}
    - host: "*.piko.example.com"
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: piko-lb, port: {name: proxy}}}}
