{{- /* What values.schema.json cannot check, or cannot explain. */}}
{{- $generated := .Values.generated }}
{{- if not $generated }}
{{- fail "the generated values are missing. Run `pi-region generate cluster.toml`, and add `-f REGION/values.yaml`" }}
{{- end }}

{{- if not .Values.image }}
{{- fail "the value `image` is missing. Push the image pi-secrets to your registry (docs/install.md), and add `--set image=REGISTRY/pi-secrets:TAG`" }}
{{- end }}

{{- if ne .Release.Namespace $generated.namespace }}
{{- fail (printf "the release is in the namespace %q, but the nodes' addresses and Secrets are in %q. Add `--namespace %s`, or change `namespace` in the cluster file" .Release.Namespace $generated.namespace $generated.namespace) }}
{{- end }}

{{- range .Values.hold }}
{{- if not (hasKey $.Values.generated.nodes (toString (int64 .))) }}
{{- fail (printf "cannot hold node %d: the region's nodes are %s" (int64 .) (keys $.Values.generated.nodes | sortAlpha | join ", ")) }}
{{- end }}
{{- end }}
