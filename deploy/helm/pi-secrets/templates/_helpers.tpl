{{/* The labels of every object. A pod has none that changes with the chart's version. */}}
{{- define "pi.labels" -}}
app.kubernetes.io/name: pi-secrets
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- with include "pi.commonLabels" . | fromYaml }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The value `commonLabels`, without the labels that select objects. */}}
{{- define "pi.commonLabels" -}}
{{- omit (.Values.commonLabels | default dict) "app" "region" "secrets.pi/node" "app.kubernetes.io/name" "app.kubernetes.io/instance" | toYaml }}
{{- end }}

{{/* A pod's labels. Takes the root context, the values of the pod's kind, and its selector. */}}
{{- define "pi.podLabels" -}}
{{- merge (dict) (index . 2) ((index . 1).podLabels | default dict) (include "pi.commonLabels" (index . 0) | fromYaml) | toYaml }}
{{- end }}

{{/* The value `node.storage` as Kubernetes stores it: 1024Gi becomes 1Ti. */}}
{{- define "pi.storage" -}}
{{- $size := .Values.node.storage }}
{{- $number := regexFind "^[0-9]+" $size | int64 }}
{{- if and (hasSuffix "Gi" $size) (eq (mod $number 1024) 0) }}
{{- div $number 1024 }}Ti
{{- else }}
{{- regexReplaceAll "000G$" $size "T" }}
{{- end }}
{{- end }}

{{/*
The value `node.affinity`, with the rule of `node.ownMachine` added. The rule of a running pod also
repels new pods, so it leaves out those that were created with the value turned off.
*/}}
{{- define "pi.nodeAffinity" -}}
{{- $affinity := .Values.node.affinity | default dict | deepCopy }}
{{- if .Values.node.ownMachine }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $notSharing := dict "key" "secrets.pi/shares-machine" "operator" "DoesNotExist" }}
{{- $selector := dict "matchLabels" (include "pi.nodes" . | fromYaml) "matchExpressions" (list $notSharing) }}
{{- $rule := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
{{- $anti := $affinity.podAntiAffinity | default dict }}
{{- $_ := set $anti $required (append (get $anti $required | default list) $rule) }}
{{- $_ = set $affinity "podAntiAffinity" $anti }}
{{- end }}
{{- toYaml $affinity }}
{{- end }}

{{/*
The changes of a key's stage that undo a rotation, as `FROM>TO`. A key that is not listed has no
stage. None applies if the active key has a later stage afterwards. The programs have the same rule
in crates/cluster-file/src/stages.rs.
*/}}
{{- define "pi.stepsBack" -}}
["retired>spare", "retired>active", "retired>replaced", ">replaced", "replaced>active", "restored>active", "active>new", "new>", ">active"]
{{- end }}

{{/* Not empty if a node takes backups: the section [backup] of its configuration has a `dir`. */}}
{{- define "pi.hasBackupDir" -}}
{{- range .Values.generated.nodes }}{{ if regexMatch `(?m)^\[backup\]\n(\w.*\n)*dir = ` . }}true{{ end }}{{ end }}
{{- end }}

{{/* Selects the region's nodes. The alerts expect `app` as the name of the job. */}}
{{- define "pi.nodes" -}}
app: pi-region
region: {{ .Values.generated.region | quote }}
{{- end }}

{{/* What all pods have in common. Takes the root context, and the values of the pod's kind. */}}
{{- define "pi.pod" -}}
{{- $root := index . 0 }}
{{- $own := index . 1 -}}
enableServiceLinks: false
securityContext:
  {{- toYaml $root.Values.podSecurityContext | nindent 2 }}
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- range $key := list "priorityClassName" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" }}
{{- with get $own $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* What all containers have in common. Takes the same arguments. */}}
{{- define "pi.container" -}}
{{- $root := index . 0 }}
{{- $own := index . 1 -}}
image: {{ $own.image | default $root.Values.image | quote }}
imagePullPolicy: {{ $root.Values.imagePullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources:
  {{- toYaml $own.resources | nindent 2 }}
{{- with $own.env }}
env:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/*
A pod's configuration is an annotation, which it reads as a file. Unlike a ConfigMap, it changes
only with the pod, and a hook has it before Helm applies anything else.

This renders the pod's annotations. It takes the values of the pod's kind, and the configuration.
*/}}
{{- define "pi.annotations" -}}
{{- toYaml (merge (dict "secrets.pi/config" (index . 1)) ((index . 0).podAnnotations | default dict)) }}
{{- end }}

{{/* The source of a projected volume with that configuration. Takes the file's name. */}}
{{- define "pi.config" -}}
downwardAPI:
  items:
    - path: {{ . }}
      fieldRef: {fieldPath: "metadata.annotations['secrets.pi/config']"}
{{- end }}

{{/*
A Job of `pi cluster rollout` with its permissions. Takes `root`, `name`, `options`, `rules`,
`jobSpec`, and the annotations `ofJob` and `ofAccess`.

A Job cannot be changed, and runs once, so its name changes with the values and the revision.
`helm template` always has the revision 1. Each Job deletes those of earlier revisions.
*/}}
{{- define "pi.job" -}}
{{- $root := .root }}
{{- $values := $root.Values }}
{{- $hash := list $values $root.Chart.Version $root.Release.Revision | toJson | sha256sum | trunc 8 -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "pi.access" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "pi.access" . | nindent 2 }}
rules:
  - {apiGroups: [batch], resources: [jobs], verbs: [list, delete]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  {{- toYaml .rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "pi.access" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .name }}, namespace: {{ $root.Release.Namespace | quote }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .name }}-{{ $hash }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels:
    app: {{ .name }}
    {{- include "pi.labels" $root | nindent 4 }}
  {{- with .ofJob }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- toYaml .jobSpec | nindent 2 }}
  template:
    metadata:
      labels:
        {{- include "pi.podLabels" (list $root $values.rollout (dict "app" .name)) | nindent 8 }}
      annotations:
        {{- include "pi.annotations" (list $values.rollout $values.generated.clusterFile) | nindent 8 }}
    spec:
      serviceAccountName: {{ .name }}
      restartPolicy: Never
      # The command can be interrupted at any point.
      terminationGracePeriodSeconds: 1
      {{- include "pi.pod" (list $root $values.rollout) | nindent 6 }}
      containers:
        - name: rollout
          command: {{ concat (list "pi" "cluster" "rollout" "-f" "/etc/pi/cluster.toml") .options | toJson }}
          # An older image ignores unknown variables, but would refuse unknown options.
          env:
            - {name: PI_CONFIG, value: /etc/pi/config}
            - {name: CHART_JOB, value: {{ .name }}-{{ $hash }}}
            - {name: CHART_CA_IDS, value: {{ join "," $values.generated.caIds | quote }}}
            - {name: CHART_FORMAT_UNTIL, value: {{ toJson $values.generated.formatUntil | quote }}}
            - {name: CHART_HOLD, value: {{ join "," $values.hold | quote }}}
            - {name: CHART_IMAGE, value: {{ $values.image | quote }}}
            {{- with $values.generated.nodes }}
            - {name: CHART_NODE_CONFIG, value: {{ keys . | sortAlpha | first | get . | quote }}}
            {{- end }}
            - {name: CHART_SEAL_SECRET, value: {{ $values.generated.sealSecret | default "" | quote }}}
            - {name: CHART_SEAL_STAGES, value: {{ toJson $values.generated.sealStages | quote }}}
            - {name: CHART_STORAGE, value: {{ include "pi.storage" $root | quote }}}
            - {name: CHART_STORAGE_CLASS, value: {{ $values.node.storageClassName | default "" | quote }}}
          {{- include "pi.container" (list $root $values.rollout) | nindent 10 }}
          volumeMounts:
            - {name: files, mountPath: /etc/pi, readOnly: true}
      volumes:
        - name: files
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: pi-rollout, optional: {{ not (empty .ofJob) }}}
              - {{ include "pi.config" "cluster.toml" | indent 16 | trim }}
{{- end }}

{{/* The metadata of an account, a role or a binding. */}}
{{- define "pi.access" -}}
name: {{ .name }}
namespace: {{ .root.Release.Namespace | quote }}
labels:
  {{- include "pi.labels" .root | nindent 2 }}
{{- with .ofAccess }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
