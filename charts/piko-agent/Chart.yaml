# SPDX-License-Identifier: MIT
# `.github/workflows/release.yml` packages this chart with the version of its tag.
apiVersion: v2
name: piko-agent
description: Agents, which make services of a Kubernetes cluster reachable through piko servers elsewhere
version: 0.1.1
# The version of the program, and the default tag of the image.
appVersion: 0.2.0
kubeVersion: ">=1.25.0-0"
