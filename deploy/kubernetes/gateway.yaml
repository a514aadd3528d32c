# Gateways are stateless: run as many as you like.
apiVersion: v1
kind: ConfigMap
metadata:
  name: pi-gateway
  namespace: pi
data:
  pi-gateway.toml: |
    listen = "[::]:7100"
    monitor_listen = "[::]:7104"
    [tls]
    ca = "/run/pi/ca.crt"
    certificate = "/run/pi/gateway-gw.crt"
    key = "/run/pi/gateway-gw.key"
    [monitor]
    ca = "/run/pi/ca.crt"
    certificate = "/run/pi/gateway-gw.crt"
    key = "/run/pi/gateway-gw.key"
    [limits]
    # Load balancers keep sending connections for some seconds after SIGTERM.
    stop_delay_ms = 10000
    [nodes]
    # A rollout with outdated seeds stalls, and the old gateways keep serving.
    ready_needs = "every-region"
    [log]
    format = "json"
    [[regions]]
    name = "us-central1"
    seeds = [
        "pi-us-central1-0.pi-us-central1.pi.svc:7101",
        "pi-us-central1-1.pi-us-central1.pi.svc:7101",
        "pi-us-central1-2.pi-us-central1.pi.svc:7101",
    ]
---
apiVersion: v1
kind: Service
metadata:
  name: pi-gateway
  namespace: pi
spec:
  type: LoadBalancer
  # Preserves the clients' IP addresses, which gateways use for rate limits.
  externalTrafficPolicy: Local
  selector: {app: pi-gateway}
  ports:
    - {name: grpc, port: 7100, targetPort: grpc}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: pi-gateway
  namespace: pi
spec:
  replicas: 2
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app: pi-gateway}
  template:
    metadata:
      labels: {app: pi-gateway}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # More than limits.stop_delay_ms (10 s) and limits.drain_ms (10 s) together.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: pi-gateway}
      initContainers:
        - name: prepare
          image: pi-secrets-setup
          args: [-euc, ". /scripts/keys.sh; copy ca.crt gateway-gw.crt gateway-gw.key"]
          securityContext: &closed
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: &little
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 64Mi}
          volumeMounts: &files
            - {name: scripts, mountPath: /scripts, readOnly: true}
            - {name: keys, mountPath: /keys, readOnly: true}
            - {name: run, mountPath: /run/pi}
      containers:
        - name: gateway
          image: pi-secrets
          command: [/usr/bin/pi-gateway]
          args: [--config, /config/pi-gateway.toml]
          ports:
            - {name: grpc, containerPort: 7100}
            - {name: monitor, containerPort: 7104}
          readinessProbe:
            httpGet: {path: /readyz, port: monitor, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
          # Does not depend on regions or certificates: only a process that hangs is restarted.
          livenessProbe:
            httpGet: {path: /livez, port: monitor, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext: *closed
          resources:
            requests: {cpu: 250m, memory: 128Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: run, mountPath: /run/pi}
        - name: keys
          image: pi-secrets-setup
          args: [-euc, ". /scripts/keys.sh; follow ca.crt gateway-gw.crt gateway-gw.key"]
          securityContext: *closed
          resources: *little
          volumeMounts: *files
      volumes:
        - name: scripts
          configMap: {name: pi-scripts}
        - name: config
          configMap: {name: pi-gateway}
        - name: keys
          secret: {secretName: pi-gateway, defaultMode: 0440}
        - name: run
          emptyDir: {medium: Memory, sizeLimit: 8Mi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pi-gateway
  namespace: pi
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: pi-gateway}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: pi-gateway
  namespace: pi
spec:
  podSelector:
    matchLabels: {app: pi-gateway}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: 7100}]
    # Prometheus. Probes come from the pod's own machine, which no policy blocks.
    - from:
        - namespaceSelector:
            matchLabels: {pi-monitoring: "true"}
      ports: [{port: 7104}]
  egress:
    - to:
        - podSelector:
            matchLabels: {app: pi-region}
      ports: [{port: 7101}]
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    # OpenShift's DNS pods.
    - ports: [{port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
