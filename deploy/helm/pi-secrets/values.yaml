# Nodes, issuers and the servers' settings are in the cluster file. This file has what only
# Kubernetes needs. The guide: docs/operating/kubernetes.md.

# Required. The image pi-secrets in your registry, with a tag or a digest.
image: ""
imagePullPolicy: IfNotPresent
# Secrets that you create with kubectl. The region must be able to start while Pi is down.
imagePullSecrets: []

# Required. `pi-region generate` writes this section to REGION/values.yaml. It has no secret.
generated: {}

# Ids of nodes whose new pods start no server, for `pi-region restore` and `pi-region recover`.
# While a node is held, no Job changes the region.
hold: []

# For all pods. On OpenShift, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

node:
  # Kubernetes does not let an upgrade change these. To grow a volume, edit its claim.
  storage: 20Gi
  storageClassName: ""
  # Each node needs a machine of its own. Turn this off only to try the chart on fewer machines.
  ownMachine: true
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 4Gi}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}
  # Such as HTTPS_PROXY, for issuers.
  env: []
  # For scheduled backups, or the socket of a KMS plugin.
  volumes: []
  volumeMounts: []
  # Init containers with `restartPolicy: Always`, such as a KMS plugin.
  sidecars: []

gateway:
  # Replaces `image`. During an upgrade, it keeps the gateways on the old release until all nodes
  # have the new one.
  image: ""
  replicas: 2
  service:
    type: LoadBalancer
    annotations: {}
  resources:
    requests: {cpu: 250m, memory: 128Mi}
    limits: {memory: 1Gi}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}
  env: []
  # For a certificate of a public CA (tls.user_certificate and tls.user_key).
  volumes: []
  volumeMounts: []

# The Jobs that add, remove and restart nodes.
rollout:
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 256Mi}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}

networkPolicy:
  enabled: true
  # TCP ports that nodes may connect to anywhere: for issuers, an API server, a proxy or a KMS.
  egressPorts: [443, 6443]
