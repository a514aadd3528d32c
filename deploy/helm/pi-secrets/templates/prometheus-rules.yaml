{{- /*
Pi's alerts for the Prometheus Operator. A chart can read only its own files, so the rules are in
`alerts`, and deploy/prometheus links to them.

Stored data: with `--reuse-values`, a release that began with the chart of 0.13.0 lacks
`prometheusRules`.
*/}}
{{- if (.Values.prometheusRules).enabled }}
{{- $values := .Values.prometheusRules }}
{{- range $name := list "alerts" "alerts-central" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: pi-{{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- merge (dict) ($values.labels | default dict) (include "pi.labels" $ | fromYaml) | toYaml | nindent 4 }}
spec:
  {{- $.Files.Get (printf "alerts/%s.yml" $name) | trim | nindent 2 }}
{{- end }}
{{- end }}
