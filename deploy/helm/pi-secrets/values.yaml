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
# `pi cluster restore` and `pi cluster deploy --hold` set it. While a node is held, no Job changes the
# region, no scheduled backup starts, and no ready node is evicted. The nodes in the cluster file's
# `removed` stop, even if they are all members. The hook refuses this value while a node in `nodes`
# serves.
hold: []

# Creates a cluster-wide ValidatingAdmissionPolicy, which refuses a secrets.yaml that would bring a
# replaced CA back. It needs Kubernetes 1.30. There it is on by default once a CA was retired. Set
# it to false if you may not create cluster-wide objects. The policy and its binding stay until you
# delete them, like the Secrets: see "Uninstall" in the guide.
# protectCa: true

# For a parent chart's `condition`. This chart does not read it.
enabled: true

# For all objects and pods. The chart's own labels, such as `app` and `region`, are ignored here.
commonLabels: {}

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
  # Applies in addition to `ownMachine`.
  affinity: {}
  # Replaces the default, which prefers different zones. The pods have the label `app: pi-region`.
  topologySpreadConstraints: []
  # For the cloud identity of a KMS plugin. A created account's default name is pi-node.
  serviceAccount:
    create: false
    name: ""
    annotations: {}
  # Only with `kubernetes.domain` in the cluster file: the Service pi-node-ID-external of each node,
  # which the gateways of other regions dial as pi-node-ID.DOMAIN:7101.
  externalService:
    type: LoadBalancer
    # Such as your cloud's annotation for an internal load balancer, which must admit other regions.
    annotations: {}
    # Required for the type LoadBalancer: the addresses from which those gateways connect.
    loadBalancerSourceRanges: []
    # Only for the type LoadBalancer. The gateway's class does not apply here. Kubernetes does not
    # let an upgrade change the class.
    loadBalancerClass: ""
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
  # For backups to a shared volume, or the socket of a KMS plugin.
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
    # If one of these turns on the PROXY protocol, the cluster file must list the balancer in
    # `gateway_settings.proxy_protocol_from`: docs/operating/load-balancers.md.
    annotations: {}
    # Only for the type LoadBalancer. Kubernetes does not let an upgrade change the class.
    loadBalancerSourceRanges: []
    loadBalancerClass: ""
    # With 0, Kubernetes chooses the port. Most clusters allow only 30000 to 32767.
    nodePort: 0
    # PreferDualStack gives the Service an IPv4 and an IPv6 address.
    ipFamilyPolicy: ""
  affinity: {}
  # Replaces the default, which prefers different machines. The pods have `app: pi-gateway`.
  topologySpreadConstraints: []
  resources:
    requests: {cpu: 250m, memory: 128Mi}
    limits: {memory: 1Gi}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}
  env: []
  # For a certificate of a public CA in a Secret of its own: docs/operating/kubernetes-keys.md.
  volumes: []
  volumeMounts: []

# The Jobs that add, remove and restart nodes.
rollout:
  affinity: {}
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 256Mi}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}

# The CronJob pi-backup, which stores backups outside the cluster. The guide:
# docs/operating/kubernetes-backups.md.
backup:
  # Required, unless the cluster file gives the nodes a `backup.dir`. It has no default, because a
  # region without backups is lost with its namespace.
  # enabled: true
  # The nodes raise BACKUP_FAILS after two of its intervals without a stored backup. So a change of
  # the interval, or of `enabled`, restarts them one at a time.
  schedule: "0 */6 * * *"
  # A run that takes longer, with its retries, is stopped and fails.
  timeoutSeconds: 3600
  # The container that stores the one file in /backup. It can write to /tmp, which is its HOME.
  upload:
    # Required, such as docker.io/rclone/rclone:1.73.
    image: ""
    # Replaces the image's entry point. If it is empty, rclone uploads to the S3 bucket in the variable
    # BUCKET, which must come from `env` or `envFrom`.
    command: []
    env: []
    envFrom: []
    volumeMounts: []
  # For `upload.volumeMounts`.
  volumes: []
  # For a cloud identity. The account's name is pi-backup.
  serviceAccount:
    annotations: {}
  podAnnotations: {}
  podLabels: {}
  # For each of the pod's containers.
  resources:
    requests: {cpu: 10m, memory: 64Mi}
    limits: {memory: 512Mi}
  affinity: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []

# For the Prometheus Operator.
podMonitor:
  enabled: false
  # Those that the podMonitorSelector of your Prometheus requires.
  labels: {}

# Pi's alerts, as the PrometheusRules pi-alerts and pi-alerts-central. Each Prometheus needs them
# once, however many regions it scrapes.
prometheusRules:
  enabled: false
  # Those that the ruleSelector of your Prometheus requires.
  labels: {}

networkPolicy:
  enabled: true
  # TCP ports that nodes may connect to anywhere: for issuers, an API server, a proxy or a KMS. A KMS
  # sidecar may also need 80 (EKS Pod Identity, Azure's managed identity) or 8200 (Vault).
  egressPorts: [443, 6443]
