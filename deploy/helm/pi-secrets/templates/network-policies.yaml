{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: pi-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pi.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {app: pi-region}
  policyTypes: [Ingress, Egress]
  ingress:
    - from: [{podSelector: {matchLabels: {app: pi-gateway}}}]
      ports: [{port: 7101}]
    {{- if .Values.generated.otherRegions }}
    # The gateways of other regions. Behind a load balancer, no selector identifies them.
    - ports: [{port: 7101}]
    {{- end }}
    # Nodes also probe each other's client port when a region is formed or a node is added.
    - from: [{podSelector: {matchLabels: {app: pi-region}}}]
      ports: [{port: 7101}, {port: 7102}]
    # Prometheus. Probes come from the pod's own machine, which no policy blocks.
    - from: [{namespaceSelector: {matchLabels: {pi-monitoring: "true"}}}]
      ports: [{port: 7103}]
  egress:
    - to: [{podSelector: {matchLabels: {app: pi-region}}}]
      ports: [{port: 7101}, {port: 7102}]
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
        # OpenShift's DNS pods.
        - {port: 5353, protocol: UDP}
        - {port: 5353, protocol: TCP}
        {{- range .Values.networkPolicy.egressPorts }}
        - {port: {{ . }}, protocol: TCP}
        {{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: pi-gateway
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pi.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {app: pi-gateway}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: 7100}]
    - from: [{namespaceSelector: {matchLabels: {pi-monitoring: "true"}}}]
      ports: [{port: 7104}]
  egress:
    - to: [{podSelector: {matchLabels: {app: pi-region}}}]
      ports: [{port: 7101}]
    {{- if .Values.generated.otherRegions }}
    # The nodes of other regions.
    - ports: [{port: 7101}]
    {{- end }}
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    # OpenShift's DNS pods.
    - ports: [{port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
{{- end }}
