# No value is a secret. The guides: docs/operating/kubernetes-sync.md and docs/renewing.md.

# Only for the `condition` of a parent chart.
enabled: true
# For all objects and pods. They do not replace the chart's own labels.
commonLabels: {}

# Required. The image pi-secrets in your registry, with a tag or a digest.
image: ""
imagePullPolicy: IfNotPresent
# For the sync and the renewal jobs, such as [{name: SECRET}]. Create that Secret with kubectl: the
# sync cannot wait for its own copy. Use a login that does not expire, not a cloud's token.
imagePullSecrets: []

# The rules of `pi sync --namespaces`, such as [prod, "team-*", "shared:team-*"]. Rules with the same
# target add up. Without a rule, only the renewal jobs are installed. With a pattern or a selector,
# the sync can read every Secret of the cluster, and deletes a removed rule's copies after 5 minutes.
namespaces: []
# With matchLabels, matchExpressions or both. A namespace that stops matching loses its copies.
namespaceSelector: {}
# The accounts whose imagePullSecrets name the copies.
serviceAccounts: [default]
# How long they keep the name of a deleted secret, such as 10m. Default: 24h. Set 0 with Flux, which
# fails while an account names a missing Secret.
keepNamesFor: ""
# Never delete a copy.
keep: false
# Take over the pull secrets that have the name of a secret in Pi.
adopt: false

# It needs the roles read and access.
credential:
  # An existing Secret with the file credential.yaml.
  secret: pi-sync
  # If set, such as to pi/acme:sync-keyless, the pod logs in with its own token and needs no Secret.
  audience: ""

# Required with an audience. Otherwise these replace the settings of the credential's file.
connection:
  # A gateway as HOST:PORT, or a list of them.
  server: ""
  # The cluster's CA certificate, as PEM.
  ca: ""
  # The region that the sync copies from, or a list such as [us-central1, eu-west1]. The first one
  # owns the copies, and must stay first. The later ones supply rotated logins and fresh tokens.
  region: ""

admission:
  # Names to add to the imagePullSecrets of every new pod in the sync's namespaces. This needs
  # MutatingAdmissionPolicy, which is on by default from Kubernetes 1.36.
  pullSecrets: []

renew:
  # One CronJob for each entry. `namespace` is in Pi. The last three keys are optional.
  # - name: regcred
  #   registry: 123456789012.dkr.ecr.eu-west-1.amazonaws.com
  #   helper: ecr-login
  #   namespace: default
  #   regions: [us-central1]      # default: all regions
  #   schedule: "*/10 * * * *"    # default: every minute, which Google's tokens need
  secrets: []
  # Required for the jobs. The image pi-secrets with the cloud's credential helper added. Pulling it
  # must not need a token that a job renews: once that token has expired, the job could not start.
  image: ""
  # As above, with the role write.
  credential:
    secret: pi-renew
    audience: ""
  # The CA certificate of a private registry, as PEM.
  registryCa: ""
  # These bind the jobs to a cloud identity that may pull from the registry.
  serviceAccountAnnotations: {}
  podLabels: {}
  # For the helper.
  env: []
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 128Mi}

# For the sync's pod.
resources:
  requests: {cpu: 10m, memory: 32Mi}
  limits: {memory: 128Mi}
podLabels: {}
# The account that the sync runs as. The chart also grants its roles to an existing one.
serviceAccount:
  create: true
  # Default: the release's name. With an audience, the credential's claim `sub` ends with it.
  name: ""
  annotations: {}

# For all pods. On OpenShift, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: {type: RuntimeDefault}
podAnnotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints: []
# Such as HTTPS_PROXY.
env: []

networkPolicy:
  # Admits only Prometheus, from namespaces with the label pi-monitoring=true.
  enabled: true

# Needs the Prometheus Operator, and the label above on the namespace of Prometheus.
podMonitor:
  enabled: false
  # Those that the podMonitorSelector of Prometheus asks for.
  labels: {}
