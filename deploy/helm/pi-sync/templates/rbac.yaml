{{/* Named namespaces get a Role each. Only a pattern or a selector needs the whole cluster. */}}
{{- if .Values.namespaces }}
{{- $targets := include "pi-sync.targets" . }}
{{- $isClusterWide := include "pi-sync.isClusterWide" . }}
{{- $kind := empty $isClusterWide | ternary "Role" "ClusterRole" }}
{{- $name := include "pi-sync.globalName" . }}
{{- range $namespace := empty $isClusterWide | ternary $targets "" | splitList " " }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  {{- with $namespace }}
  namespace: {{ quote . }}
  {{- end }}
  labels: {{- include "pi-sync.labels" $ | nindent 4 }}
rules:
  # Kubernetes cannot restrict `list` and `watch` to Secrets of one type.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [list, watch, create, patch, delete]
  {{- with $.Values.serviceAccounts }}
  - apiGroups: [""]
    resources: [serviceaccounts]
    resourceNames: {{ toJson . }}
    verbs: [get, list, watch, patch]
  {{- end }}
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  {{- if $isClusterWide }}
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $name }}
  {{- with $namespace }}
  namespace: {{ quote . }}
  {{- end }}
  labels: {{- include "pi-sync.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "pi-sync.serviceAccount" $ }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
{{- end }}
