{{- $gateway := .Values.gateway -}}
apiVersion: v1
kind: Service
metadata:
  name: pi-gateway
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pi.labels" . | nindent 4 }}
    {{- if $gateway.service.loadBalancerClass }}
    secrets.pi/class-from-values: "true"
    {{- end }}
  {{- with $gateway.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $gateway.service.type }}
  {{- if ne $gateway.service.type "ClusterIP" }}
  # Preserves the clients' IP addresses, which gateways use for rate limits.
  externalTrafficPolicy: Local
  {{- end }}
  {{- if eq $gateway.service.type "LoadBalancer" }}
  {{- range $key := list "loadBalancerClass" "loadBalancerSourceRanges" }}
  {{- with get $gateway.service $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- end }}
  {{- with $gateway.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector: {app: pi-gateway}
  ports:
    - name: grpc
      port: {{ .Values.generated.gatewayPort }}
      targetPort: grpc
      {{- if and $gateway.service.nodePort (ne $gateway.service.type "ClusterIP") }}
      nodePort: {{ $gateway.service.nodePort }}
      {{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: pi-gateway
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pi.labels" . | nindent 4 }}
spec:
  replicas: {{ $gateway.replicas }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app: pi-gateway}
  template:
    metadata:
      labels:
        {{- include "pi.podLabels" (list . $gateway (dict "app" "pi-gateway")) | nindent 8 }}
      annotations:
        {{- include "pi.annotations" (list $gateway .Values.generated.gatewayConfig) | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      # More than limits.stop_delay_ms (10 s) and limits.drain_ms (10 s) together.
      terminationGracePeriodSeconds: 30
      {{- include "pi.pod" (list . $gateway) | nindent 6 }}
      {{- if not $gateway.topologySpreadConstraints }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: pi-gateway}
      {{- end }}
      containers:
        - name: gateway
          command: [pi-gateway, --config, /etc/pi-gateway/pi-gateway.toml]
          {{- include "pi.container" (list . $gateway) | nindent 10 }}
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
          volumeMounts:
            - {name: files, mountPath: /etc/pi-gateway, readOnly: true}
            {{- with $gateway.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: files
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: pi-gateway-keys}
              - {{ include "pi.config" "pi-gateway.toml" | indent 16 | trim }}
        {{- with $gateway.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pi-gateway
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pi.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: pi-gateway}
