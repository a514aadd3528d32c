{{/* The labels that select a component's pods. Takes `root` and `app`. */}}
{{- define "pi-sync.selector" -}}
app: {{ .app }}
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
{{- end }}

{{- define "pi-sync.ownLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Here and below, a value can be absent: `helm upgrade --reuse-values` ignores new defaults. */}}
{{- define "pi-sync.labels" -}}
{{ merge (include "pi-sync.ownLabels" . | fromYaml) (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{/* The name of the sync's own service account, quoted. */}}
{{- define "pi-sync.serviceAccount" -}}
{{ (.Values.serviceAccount).name | default .Release.Name | quote }}
{{- end }}

{{/* The name of objects outside the release's namespace. No two releases have the same. */}}
{{- define "pi-sync.globalName" -}}
pi-sync.{{ .Release.Namespace }}.{{ .Release.Name }}
{{- end }}

{{/* The Kubernetes sides of the rules, each once, separated by spaces. */}}
{{- define "pi-sync.targets" -}}
{{- $targets := list }}
{{- range .Values.namespaces }}
{{- $targets = append $targets (splitList ":" . | last) }}
{{- end }}
{{- uniq $targets | join " " }}
{{- end }}

{{/* Not empty if the sync watches every namespace, as it does with a pattern or a selector. */}}
{{- define "pi-sync.isClusterWide" -}}
{{- if or (contains "*" (include "pi-sync.targets" .)) (include "pi-sync.namespaceSelector" .) }}true{{ end }}
{{- end }}

{{/* namespaceSelector in the syntax of kubectl's --selector. */}}
{{- define "pi-sync.namespaceSelector" -}}
{{- $terms := list }}
{{- range $key, $value := .Values.namespaceSelector.matchLabels }}
{{- $terms = append $terms (printf "%s=%s" $key $value) }}
{{- end }}
{{- range .Values.namespaceSelector.matchExpressions }}
{{- if has .operator (list "In" "NotIn") }}
{{- $terms = append $terms (printf "%s %s (%s)" .key (lower .operator) (join "," .values)) }}
{{- else }}
{{- $terms = append $terms (printf "%s%s" (eq .operator "Exists" | ternary "" "!") .key) }}
{{- end }}
{{- end }}
{{- join "," $terms }}
{{- end }}

{{/* The fields that the pods of the sync and of the jobs share. */}}
{{- define "pi-sync.pod" -}}
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $field := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" }}
{{- with get $.Values $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The fields that their containers share. */}}
{{- define "pi-sync.container" -}}
command: [/usr/bin/pi]
imagePullPolicy: {{ .Values.imagePullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The variables with which `pi` reaches the gateway and logs in. Takes `root` and `credential`. */}}
{{- define "pi-sync.env" -}}
{{- $connection := .root.Values.connection }}
{{- if not .credential.audience -}}
- {name: PI_CONFIG, value: /etc/pi/credential.yaml}
{{- else if and $connection.server $connection.ca -}}
- {name: PI_TOKEN_FILE, value: /etc/pi/token}
{{- else }}
{{- fail "a credential with an audience needs the gateway's address and CA. Add --set connection.server=HOST:PORT --set-file connection.ca=ca.crt" }}
{{- end }}
- {name: HOME, value: /tmp}
{{- with $connection.server }}
- {name: PI_SERVER, value: {{ join "," . | quote }}}
{{- end }}
{{- if $connection.ca }}
- {name: PI_CERTIFICATE_AUTHORITY, value: /etc/pi/ca.crt}
{{- end }}
{{- range .root.Values.env }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The volume for /etc/pi. Takes `root` and `credential`. */}}
{{- define "pi-sync.volume" -}}
- name: pi
  projected:
    # `pi` refuses a key that other users can read.
    defaultMode: 288 # 0440
    sources:
      {{- if .credential.audience }}
      - serviceAccountToken: {path: token, audience: {{ quote .credential.audience }}, expirationSeconds: 3600}
      {{- else }}
      - secret:
          name: {{ quote .credential.secret }}
          items: [{key: credential.yaml, path: credential.yaml}]
      {{- end }}
      {{- if .root.Values.connection.ca }}
      - configMap: {name: {{ .root.Release.Name }}-ca}
      {{- end }}
{{- end }}

{{/* A PEM text, quoted. Takes `name` and `pem`. A schema's error would print a key that is given by mistake. */}}
{{- define "pi-sync.certificates" -}}
{{- if or (not (contains "-----BEGIN CERTIFICATE-----" .pem)) (contains "PRIVATE KEY" .pem) }}
{{- fail (printf "%s must have PEM certificates and no key. Use --set-file %s=ca.crt" .name .name) }}
{{- end }}
{{- quote .pem }}
{{- end }}
