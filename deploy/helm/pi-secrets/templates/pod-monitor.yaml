{{- if (.Values.podMonitor).enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: pi
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge (dict) (.Values.podMonitor.labels | default dict) (include "pi.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  # The alerts expect the jobs pi-region and pi-gateway.
  jobLabel: app
  selector:
    matchExpressions:
      - {key: app, operator: In, values: [pi-region, pi-gateway]}
  podMetricsEndpoints:
    - port: monitor
      interval: 15s
      scheme: https
      tlsConfig:
        serverName: pi-monitor.invalid
        ca:
          secret: {name: pi-scraper, key: ca.crt}
        cert:
          secret: {name: pi-scraper, key: scraper-prometheus.crt}
        keySecret: {name: pi-scraper, key: scraper-prometheus.key}
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}
