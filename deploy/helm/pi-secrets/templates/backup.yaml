{{- /*
Each run takes a backup, lets the operator's container upload it, checks the file, and then reports
it to the region. So a backup that no majority has confirmed is stored, because it may be the last
one. But its check fails, it is not reported, and the Job tries again.

Stored data: with `--reuse-values`, a release that began with the chart of 0.11.1 lacks `backup` or
any key below it. So this file repeats the defaults of values.yaml.
*/}}
{{- if (.Values.backup).enabled }}
{{- $backup := .Values.backup }}
{{- $upload := $backup.upload | default dict }}
{{- $resources := $backup.resources | default (fromYaml "{requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 512Mi}}") }}
{{- $env := $upload.env | default list }}
{{- $hasHome := false }}
{{- range $env }}{{ $hasHome = or $hasHome (eq .name "HOME") }}{{ end }}
{{- if not $hasHome }}{{ $env = prepend $env (dict "name" "HOME" "value" "/tmp") }}{{ end }}
{{- $labels := set (include "pi.labels" . | fromYaml) "app" "pi-backup" -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "pi.access" (dict "root" . "name" "pi-backup" "ofAccess" ($backup.serviceAccount).annotations) | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: pi-backup
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  schedule: {{ include "pi.backupSchedule" . | quote }}
  {{- if .Values.hold }}
  suspend: true
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    metadata:
      labels:
        {{- toYaml $labels | nindent 8 }}
    spec:
      # The pauses between the attempts add up to ten minutes, which outlasts a node's restart.
      backoffLimit: 6
      # No run starts while an earlier one is active.
      activeDeadlineSeconds: {{ $backup.timeoutSeconds | default 3600 | int64 }}
      template:
        metadata:
          labels:
            {{- include "pi.podLabels" (list . $backup (dict "app" "pi-backup")) | nindent 12 }}
          {{- with $backup.podAnnotations }}
          annotations:
            {{- toYaml . | nindent 12 }}
          {{- end }}
        spec:
          serviceAccountName: pi-backup
          automountServiceAccountToken: false
          # Each attempt takes a new backup with a new name, so it never overwrites an upload.
          restartPolicy: Never
          {{- include "pi.pod" (list . $backup) | nindent 10 }}
          initContainers:
            - name: take
              command: [pi, cluster, backup, --config, /etc/pi/config, --output, /backup]
              # An older image ignores an unknown variable, but would refuse an unknown option.
              env: [{name: CHART_VERIFIES_BACKUP, value: "true"}]
              {{- include "pi.container" (list . (dict "resources" $resources)) | nindent 14 }}
              volumeMounts:
                - {name: pi-credential, mountPath: /etc/pi, readOnly: true}
                - {name: pi-backup, mountPath: /backup}
            - name: upload
              {{- if $upload.command }}
              command: {{ toJson $upload.command }}
              {{- else }}
              {{- /*
              This default is not in values.yaml, because `--reuse-values` would keep an outdated one.
              `sync` instead of `copy` would try to delete all earlier backups.
              `--s3-upload-cutoff=0` uploads in parts, which needs an id from the store, so the upload
              fails if a proxy's web page answers instead. The final `/` and the second line keep
              rclone from reading the bucket. The third keeps it from expecting an MD5 checksum, which
              a bucket with a KMS key does not return. The Job repeats a failed attempt itself.
              */}}
              command: [rclone, copy, /backup, ":s3:$(BUCKET)/", --s3-upload-cutoff=0,
                        --no-check-dest, --s3-no-check-bucket, --s3-no-head, --multi-thread-streams=0,
                        --s3-use-multipart-etag=false, --ignore-checksum,
                        --config=/dev/null, --retries=1, --low-level-retries=2, --verbose]
              {{- end }}
              {{- include "pi.container" (list . (dict "image" $upload.image "env" $env "resources" $resources)) | nindent 14 }}
              {{- with $upload.envFrom }}
              envFrom:
                {{- toYaml . | nindent 16 }}
              {{- end }}
              volumeMounts:
                - {name: pi-backup, mountPath: /backup, readOnly: true}
                - {name: pi-tmp, mountPath: /tmp}
                {{- with $upload.volumeMounts }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
          containers:
            - name: verify
              command: [pi-region, backup, verify, /backup]
              # With this variable, the command reports a good backup. A refusal does not fail it.
              env: [{name: CHART_REPORTS_WITH, value: /etc/pi/config}]
              {{- include "pi.container" (list . (dict "resources" $resources)) | nindent 14 }}
              volumeMounts:
                - {name: pi-credential, mountPath: /etc/pi, readOnly: true}
                - {name: pi-backup, mountPath: /backup, readOnly: true}
          volumes:
            - name: pi-credential
              secret: {secretName: pi-rollout, defaultMode: 0440}
            - {name: pi-backup, emptyDir: {}}
            - {name: pi-tmp, emptyDir: {}}
            {{- with $backup.volumes }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
{{- end }}
