# Keeps the image pull secrets of this Kubernetes cluster equal to Pi's: `pi sync`. It runs in any
# cluster that reaches a gateway, and needs a credential of a tenant, in the Secret pi-sync. See
# the guide "Secrets in a Kubernetes cluster".
apiVersion: v1
kind: Namespace
metadata:
  name: pi-sync
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: pi-sync
  namespace: pi-sync
---
# Allows nothing by itself: a RoleBinding grants it in one namespace, and sync-all-namespaces.yaml in
# all. Kubernetes cannot restrict `list` and `watch` to Secrets with a label.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pi-sync
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [serviceaccounts]
    # The service accounts in --service-accounts.
    resourceNames: [default]
    verbs: [get, list, watch, patch]
  # Optional. Shows the users of a namespace why a Secret is not synced.
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
# Lets the sync see a new namespace immediately.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pi-sync-namespaces
rules:
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: pi-sync-namespaces
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: pi-sync-namespaces}
subjects:
  - {kind: ServiceAccount, name: pi-sync, namespace: pi-sync}
---
# One for each namespace of --namespaces.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: pi-sync
  namespace: default
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: pi-sync}
subjects:
  - {kind: ServiceAccount, name: pi-sync, namespace: pi-sync}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: pi-sync
  namespace: pi-sync
spec:
  # A second replica would be safe, but only repeat the work.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: pi-sync}
  template:
    metadata:
      labels: {app: pi-sync}
    spec:
      serviceAccountName: pi-sync
      enableServiceLinks: false
      terminationGracePeriodSeconds: 10
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        # `pi` refuses a credential that other users can read, and files of a mounted
        # Secret belong to root.
        - name: prepare
          image: pi-secrets-setup:dev
          args: [-euc, "umask 077; cp /keys/credential.yaml /run/pi/credential.yaml"]
          securityContext: &closed
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: &little
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: 64Mi}
          volumeMounts: &both
            - {name: keys, mountPath: /keys, readOnly: true}
            - {name: run, mountPath: /run/pi}
      containers:
        - name: sync
          image: pi-secrets:dev
          command: [/usr/bin/pi]
          args:
            - --config=/run/pi/credential.yaml
            - sync
            - --namespaces=default
            - --service-accounts=default
            - "--monitor-listen=[::]:7106"
          ports:
            - {name: monitor, containerPort: 7106}
          livenessProbe:
            httpGet: {path: /livez, port: monitor}
            timeoutSeconds: 5
            periodSeconds: 20
          # Routes no traffic. It shows a rollout whether the sync reaches Pi and Kubernetes.
          readinessProbe:
            httpGet: {path: /readyz, port: monitor}
            timeoutSeconds: 5
            periodSeconds: 5
          securityContext: *closed
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: run, mountPath: /run/pi, readOnly: true}
        # Copies the credential again, so that the sync gets a new one from the Secret.
        - name: keys
          image: pi-secrets-setup:dev
          args:
            - -uc
            - |
              umask 077
              trap 'exit 0' TERM
              while :; do
                  cp /keys/credential.yaml /run/pi/next && mv /run/pi/next /run/pi/credential.yaml
                  sleep 5 &
                  wait $!
              done
          securityContext: *closed
          resources: *little
          volumeMounts: *both
      volumes:
        - name: keys
          secret: {secretName: pi-sync, defaultMode: 0440}
        - name: run
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: pi-sync
  namespace: pi-sync
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
  ingress:
    # Prometheus. Probes come from the pod's own machine, which no policy blocks.
    - from:
        - namespaceSelector:
            matchLabels: {pi-monitoring: "true"}
      ports: [{port: 7106}]
  egress:
    # Pi's gateways, and the Kubernetes API (its Service port and the API server's port).
    - ports: [{port: 7100}, {port: 443}, {port: 6443}]
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    # OpenShift's DNS pods.
    - ports: [{port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
