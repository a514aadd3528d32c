# A region of three nodes. For another region in its own Kubernetes cluster:
# sed 's/us-central1/eu-west1/g'
#
# Applying this file again changes no node. A node's id is on its disk, and only the ConfigMap
# pi-us-central1-orders, which is not here, lets a pod format a disk: README.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: pi-us-central1
  namespace: pi
data:
  # Added to the settings that node.sh generates for each node. Put top-level keys first.
  pi-region.toml: |
    cluster = "pi"
    [seal]
    provider = "key-file"
    path = "/run/pi/seal.keys"
    [log]
    format = "json"
---
# Names for the nodes, also for those that are not ready. No node is ready before `pi cluster form`
# or without a quorum, and peers and gateways must find it then, too.
apiVersion: v1
kind: Service
metadata:
  name: pi-us-central1
  namespace: pi
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: pi-region, region: us-central1}
  ports:
    - {name: client, port: 7101}
    - {name: raft, port: 7102}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pi-us-central1
  namespace: pi
spec:
  serviceName: pi-us-central1
  replicas: 3
  # Starts all pods together, because forming a region needs all of its nodes.
  podManagementPolicy: Parallel
  # Restart one node at a time, after the previous one has caught up. Follow
  # docs/operating/restarting.md, with `kubectl delete pod` instead of systemctl.
  updateStrategy: {type: OnDelete}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {app: pi-region, region: us-central1}
  template:
    metadata:
      labels: {app: pi-region, region: us-central1}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Long enough for a node to transfer leadership and finish running requests.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Saves time. If Kubernetes opens a node's files to the group, node.sh closes them again.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: pi-region, region: us-central1}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: pi-region, region: us-central1}
      initContainers:
        - name: prepare
          image: pi-secrets-setup
          args: [/scripts/node.sh, prepare]
          env: &env
            - {name: REGION, value: us-central1}
            - {name: SERVICE, value: pi-us-central1}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          securityContext: &closed
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # Restores and recoveries run in this container, and need the memory of a node.
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 4Gi}
          volumeMounts:
            - &scripts {name: scripts, mountPath: /scripts, readOnly: true}
            - &config {name: config, mountPath: /config, readOnly: true}
            - {name: orders, mountPath: /orders, readOnly: true}
            - &keys {name: keys, mountPath: /keys, readOnly: true}
            - &run {name: run, mountPath: /run/pi}
            - &data {name: data, mountPath: /data}
      containers:
        - name: node
          image: pi-secrets
          args: [serve, --config, /run/pi/pi-region.toml]
          ports:
            - {name: client, containerPort: 7101}
            - {name: raft, containerPort: 7102}
            - {name: monitor, containerPort: 7103}
          # No liveness probe: a node that cannot continue exits by itself, and may take long to
          # open its disk. Readiness routes no traffic here, it drives the disruption budget: a node
          # counts once it has been a member with a leader for half a minute, time to catch up.
          readinessProbe:
            httpGet: {path: /readyz, port: monitor, scheme: HTTPS}
            timeoutSeconds: 3
            periodSeconds: 5
            successThreshold: 6
            failureThreshold: 2
          securityContext: *closed
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 4Gi}
          volumeMounts: [*run, *data]
        - name: keys
          image: pi-secrets-setup
          args: [/scripts/node.sh, follow]
          env: *env
          securityContext: *closed
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          volumeMounts: [*scripts, *config, *keys, *run, *data]
      volumes:
        - name: scripts
          configMap: {name: pi-scripts}
        - name: config
          configMap: {name: pi-us-central1}
        - name: orders
          configMap: {name: pi-us-central1-orders, optional: true}
        - name: keys
          secret: {secretName: pi-us-central1, defaultMode: 0440}
        - name: run
          emptyDir: {medium: Memory, sizeLimit: 8Mi}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
# At most one of the three nodes may be down.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pi-us-central1
  namespace: pi
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: pi-region, region: us-central1}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: pi-us-central1
  namespace: pi
spec:
  podSelector:
    matchLabels: {app: pi-region, region: us-central1}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: pi-gateway}
      ports: [{port: 7101}]
    - from: &peers
        - podSelector:
            matchLabels: {app: pi-region, region: us-central1}
      # Nodes also probe each other's client port when a region is formed or a node is added.
      ports: [{port: 7102}, {port: 7101}]
    # Prometheus. Probes come from the pod's own machine, which no policy blocks.
    - from:
        - namespaceSelector:
            matchLabels: {pi-monitoring: "true"}
      ports: [{port: 7103}]
  egress:
    - to: *peers
      ports: [{port: 7102}, {port: 7101}]
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    # OpenShift's DNS pods.
    - ports: [{port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
    # With [[issuers]], nodes fetch their keys over HTTPS:
    # - ports: [{port: 443}]
