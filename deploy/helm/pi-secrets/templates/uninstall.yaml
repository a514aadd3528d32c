{{- /*
`helm uninstall` deletes only the objects of the last revision, even if that one failed. So an
upgrade records the nodes, Services and unfinished Jobs that it finds, but does not have, as empty
hooks of the same names. Helm deletes an object before it creates such a hook, and the hook
afterwards.

These hooks start no pod, so they also work if a wrong image was the cause of the failure.
*/}}
{{- define "pi.leftover" -}}
name: {{ .metadata.name }}
namespace: {{ .metadata.namespace | quote }}
labels: {app: pi-check, app.kubernetes.io/name: pi-secrets}
annotations:
  helm.sh/hook: post-delete
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
{{- end }}

{{- if .Release.IsUpgrade }}
{{- $container := include "pi.container" (list . .Values.rollout) | fromYaml | merge (dict "name" "unused") }}
{{- $pod := dict "securityContext" .Values.podSecurityContext "containers" (list $container) }}

{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $id := dig "labels" "secrets.pi/node" "" .metadata }}
{{- if and (eq .metadata.name (print "pi-node-" $id)) (not (hasKey $.Values.generated.nodes $id)) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "pi.leftover" . | nindent 2 }}
spec:
  serviceName: {{ .metadata.name }}
  replicas: 0
  selector: {matchLabels: {app: pi-unused}}
  template:
    metadata: {labels: {app: pi-unused}}
    spec: {{ toJson $pod }}
{{- end }}
{{- end }}

{{- range (lookup "v1" "Service" .Release.Namespace "").items }}
{{- $id := dig "labels" "secrets.pi/node" "" .metadata }}
{{- $isInternal := eq .metadata.name (print "pi-node-" $id) }}
{{- $isExternal := eq .metadata.name (print "pi-node-" $id "-external") }}
{{- $isWanted := and (hasKey $.Values.generated.nodes $id) (or $isInternal $.Values.generated.domain) }}
{{- if and (or $isInternal $isExternal) (not $isWanted) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "pi.leftover" . | nindent 2 }}
spec: {clusterIP: None}
{{- end }}
{{- end }}

{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
{{- if and (regexMatch "^pi-(check|rollout)-[0-9a-f]{8}$" .metadata.name) (not (dig "status" "completionTime" "" .)) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "pi.leftover" . | nindent 2 }}
spec:
  completions: 0
  template:
    spec: {{ merge (dict "restartPolicy" "Never") $pod | toJson }}
{{- end }}
{{- end }}
{{- end }}
