{{- if not (or .Values.namespaces .Values.renew.secrets) }}
{{- fail "nothing to install. Name the namespaces that get copies, as in --set 'namespaces={prod,test}', or set renew.secrets" }}
{{- end }}
{{- /* Without --reuse-values, the values of only one part would make Helm delete the other part. */}}
{{- $parts := list
  (dict "value" "namespaces" "isSet" .Values.namespaces "api" "apps/v1" "kind" "Deployment" "name" "sync")
  (dict "value" "renew.secrets" "isSet" .Values.renew.secrets "api" "batch/v1" "kind" "CronJob" "name" "renewal jobs") }}
{{- range $part := $parts }}
{{- if and $.Release.IsUpgrade (not $part.isSet) }}
{{- range (lookup $part.api $part.kind $.Release.Namespace "").items }}
{{- $labels := .metadata.labels | default dict }}
{{- if and (eq (get $labels "app.kubernetes.io/name") $.Chart.Name) (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) }}
{{- $selector := printf "app.kubernetes.io/name=%s,app.kubernetes.io/instance=%s" $.Chart.Name $.Release.Name }}
{{- fail (printf "this upgrade would delete the release's %s, because the value %s is empty. To keep the earlier values, add --reuse-values. If you want the deletion, first run `kubectl delete %s -n %s --selector %s`" $part.name $part.value (lower $part.kind) $.Release.Namespace $selector) }}
{{- end }}
{{- end }}
{{- end }}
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
