{{- if not (or .Values.namespaces .Values.renew.secrets) }}
{{- fail "nothing to install. Name the namespaces that get copies, as in --set 'namespaces={prod,test}', or set renew.secrets" }}
{{- end }}
{{- with .Values.connection.ca }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-ca
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "pi-sync.labels" $ | nindent 4 }}
data:
  ca.crt: {{ include "pi-sync.certificates" (dict "name" "connection.ca" "pem" .) }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
# It does not limit egress, because the ports of gateways, proxies and clouds vary.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ quote .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "pi-sync.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/instance: {{ quote .Release.Name }}}
    matchExpressions: [{key: app, operator: In, values: [pi-sync, pi-renew]}]
  policyTypes: [Ingress]
  ingress:
    # Probes come from the pod's own machine, which no policy blocks.
    - from: [{namespaceSelector: {matchLabels: {pi-monitoring: "true"}}}]
      ports: [{port: 7106}]
{{- end }}
