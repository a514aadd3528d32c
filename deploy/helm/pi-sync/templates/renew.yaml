{{- $renew := .Values.renew }}
{{- if $renew.secrets }}
{{- $login := dict "root" . "credential" $renew.credential }}
{{- $selector := include "pi-sync.selector" (dict "root" . "app" "pi-renew") }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-renew
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "pi-sync.labels" . | nindent 4 }}
  {{- with $renew.serviceAccountAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
automountServiceAccountToken: false
{{- $names := list }}
{{- range $renew.secrets }}
{{- $namespace := .namespace | default "default" }}
{{- /* A CronJob's name has at most 52 characters. The hash keeps shortened names distinct. */}}
{{- $hash := printf "%s/%s" $namespace .name | sha256sum | trunc 6 }}
{{- $name := printf "%s-%s" (printf "%s-%s" $.Release.Name .name | replace "." "-" | trunc 45) $hash }}
{{- if has $name $names }}
{{- fail (printf "renew.secrets: secret %s of namespace %s is listed twice. Give each registry a secret of its own" .name $namespace) }}
{{- end }}
{{- $names = append $names $name }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "pi-sync.labels" $ | nindent 4 }}
data:
  config.json: {{ dict "credHelpers" (dict .registry .helper) | toJson | quote }}
  {{- with $renew.registryCa }}
  registry-ca.crt: {{ include "pi-sync.certificates" (dict "name" "renew.registryCa" "pem" .) }}
  {{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "pi-sync.labels" $ | nindent 4 }}
spec:
  schedule: {{ .schedule | default "* * * * *" | quote }}
  # A slow run must not overwrite the newer token of the next one.
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 60
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    {{- with $.Values.commonLabels }}
    metadata: {labels: {{ toJson . }}}
    {{- end }}
    spec:
      # The next run is the retry, and a run that hangs must not delay it for long.
      backoffLimit: 0
      activeDeadlineSeconds: 110
      template:
        metadata:
          labels: {{ merge (fromYaml $selector) $renew.podLabels ($.Values.commonLabels | default dict) | toJson }}
          {{- with $.Values.podAnnotations }}
          annotations: {{ toJson . }}
          {{- end }}
        spec:
          restartPolicy: Never
          serviceAccountName: {{ $.Release.Name }}-renew
          {{- include "pi-sync.pod" $ | nindent 10 }}
          containers:
            - name: renew
              image: {{ required "the renewal jobs need an image with the credential helper. Add --set renew.image=IMAGE" $renew.image | quote }}
              {{- include "pi-sync.container" $ | nindent 14 }}
              args:
                - secret
                - update
                - {{ quote .name }}
                - --namespace={{ $namespace }}
                - {{ empty .regions | ternary "--all-regions" (join "," .regions | printf "--region=%s") }}
                - {{ printf "--docker-server=%s" .registry | quote }}
                - --from-docker-config
                - --verify
                - --renew
                {{- if $renew.registryCa }}
                - --registry-ca=/etc/docker/registry-ca.crt
                {{- end }}
              env:
                {{- include "pi-sync.env" $login | nindent 16 }}
                - {name: DOCKER_CONFIG, value: /etc/docker}
                {{- range $renew.env }}
                - {{ toJson . }}
                {{- end }}
              resources: {{ toJson $renew.resources }}
              volumeMounts:
                - {name: pi, mountPath: /etc/pi, readOnly: true}
                - {name: docker, mountPath: /etc/docker, readOnly: true}
                # Helpers write their caches and logs to HOME.
                - {name: tmp, mountPath: /tmp}
          volumes:
            {{- include "pi-sync.volume" $login | nindent 12 }}
            - name: docker
              configMap: {name: {{ $name }}}
            - name: tmp
              emptyDir: {medium: Memory, sizeLimit: 1Mi}
{{- end }}
{{- end }}
