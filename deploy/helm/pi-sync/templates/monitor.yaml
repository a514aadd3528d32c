{{- if and .Values.namespaces (.Values.podMonitor).enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ quote .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ merge (dict) (.Values.podMonitor.labels | default dict) (include "pi-sync.labels" . | fromYaml) | toJson }}
spec:
  # The alerts expect the job pi-sync.
  jobLabel: app
  selector:
    matchLabels: {{- include "pi-sync.selector" (dict "root" . "app" "pi-sync") | nindent 6 }}
  podMetricsEndpoints:
    - port: monitor
      interval: 15s
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}
