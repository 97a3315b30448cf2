# SPDX-License-Identifier: MIT
# A pod with tar and the volume of the node piko-0, for docs/operations/backup.md.
apiVersion: v1
kind: Pod
metadata:
  name: piko-backup
  # With this label the pod satisfies its own affinity, so it also starts while piko-0 is stopped.
  labels: {statefulset.kubernetes.io/pod-name: piko-0}
spec:
  # A volume is attached to one machine at a time.
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector: {matchLabels: {statefulset.kubernetes.io/pod-name: piko-0}}
  automountServiceAccountToken: false
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: tar
      image: docker.io/library/busybox:1.37
      command: [sleep, "3600"]
      workingDir: /state
      securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: state, mountPath: /state}]
  volumes:
    - {name: state, persistentVolumeClaim: {claimName: state-piko-0}}
