# SPDX-License-Identifier: MIT
# For OpenShift, which assigns ids from the namespace's range and refuses others. Pass it to `helm install`.
# Written from OpenShift's documentation; not run there.
podSecurityContext:
  runAsUser: null
  runAsGroup: null
