# SPDX-License-Identifier: MIT
# A real Kubernetes on this machine, and the tests that follow docs/use-cases/kubernetes.md in it. Needs root, cgroups
# v1, 3 GB of memory and the Gateway API's CRDs. A file's tests build on each other. To run them singly, keep a cluster:
#   cd Integration; export PIKO_BIN=PROGRAM PIKO_KUBERNETES=/tmp/cluster PIKO_GATEWAY_API=FOLDER-OF-CRDS
#   ../.venv/bin/python -m k8s up
#   ../.venv/bin/python -m pytest k8s -m kubernetes -k install
#   ../.venv/bin/python -m k8s run kubectl get pods
#   ../.venv/bin/python -m k8s down
# `up` needs a new folder. `run bash` opens a shell with kubectl, helm and piko, in which the page's commands work.
