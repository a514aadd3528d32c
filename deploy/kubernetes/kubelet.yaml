# Runs Pi's kubelets on the machines with the label pi-kubelet=true. Each needs its own credential,
# which is therefore stored on the machine and not in a Secret: /etc/pi-kubelet/kubelet.yaml and
# ca.crt, owned by root, mode 0600. See README.md.
apiVersion: v1
kind: Namespace
metadata:
  name: pi-kubelet
  labels:
    # For hostPath and the runtime's socket.
    pod-security.kubernetes.io/enforce: privileged
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pi-kubelet
  namespace: pi-kubelet
data:
  pi-kubelet.toml: |
    cluster = "pi"
    region = "us-central1"
    gateways = ["pi-gateway.pi.svc:7100"]
    data_dir = "/var/lib/pi-kubelet"
    credential = "/etc/pi-kubelet/kubelet.yaml"
    ca = "/etc/pi-kubelet/ca.crt"
    cri = "unix:///run/containerd/containerd.sock"
    monitor_listen = "[::]:7105"
    [monitor]
    # A kubelet has no certificate, and its metrics are counts of pods and pulls. The NetworkPolicy
    # below admits only Prometheus. For TLS instead: `pi-region cert monitor`.
    insecure_plaintext = true
    [log]
    format = "json"
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: pi-kubelet
  namespace: pi-kubelet
spec:
  selector:
    matchLabels: {app: pi-kubelet}
  updateStrategy:
    rollingUpdate: {maxUnavailable: 10%}
  template:
    metadata:
      labels: {app: pi-kubelet}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      nodeSelector: {pi-kubelet: "true"}
      terminationGracePeriodSeconds: 30
      containers:
        - name: kubelet
          image: pi-secrets:dev
          command: [/usr/bin/pi-kubelet]
          args: [--config, /config/pi-kubelet.toml]
          ports:
            - {name: monitor, containerPort: 7105}
          # A rollout stalls if the region does not acknowledge the new kubelets.
          readinessProbe:
            httpGet: {path: /readyz, port: monitor}
            timeoutSeconds: 3
          env:
            # Must match the machine name in the kubelet's credential.
            - name: PI_KUBELET_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          securityContext:
            # Runs as root because the runtime's socket belongs to root, but drops all capabilities.
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: credential, mountPath: /etc/pi-kubelet, readOnly: true}
            - {name: data, mountPath: /var/lib/pi-kubelet}
            - {name: runtime, mountPath: /run/containerd/containerd.sock}
      volumes:
        - name: config
          configMap: {name: pi-kubelet}
        - name: credential
          hostPath: {path: /etc/pi-kubelet, type: Directory}
        - name: data
          hostPath: {path: /var/lib/pi-kubelet, type: DirectoryOrCreate}
        - name: runtime
          hostPath: {path: /run/containerd/containerd.sock, type: Socket}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: pi-kubelet
  namespace: pi-kubelet
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
  ingress:
    # Prometheus. Probes come from the pod's own machine, which no policy blocks.
    - from:
        - namespaceSelector:
            matchLabels: {pi-monitoring: "true"}
      ports: [{port: 7105}]
  egress:
    - to:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: pi}
          podSelector:
            matchLabels: {app: pi-gateway}
      ports: [{port: 7100}]
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    # OpenShift's DNS pods.
    - ports: [{port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
