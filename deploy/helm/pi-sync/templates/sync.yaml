{{- if .Values.namespaces }}
{{- $login := dict "root" . "credential" .Values.credential }}
{{- $selector := include "pi-sync.selector" (dict "root" . "app" "pi-sync") }}
{{- if and .Values.credential.audience (not .Values.connection.region) }}
{{- fail "a credential with an audience needs the region to copy from. Add --set connection.region=REGION" }}
{{- end }}
{{- if .Values.serviceAccount | default dict | dig "create" true }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "pi-sync.serviceAccount" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "pi-sync.labels" . | nindent 4 }}
  {{- with (.Values.serviceAccount).annotations }}
  annotations: {{ toJson . }}
  {{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ quote .Release.Name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "pi-sync.labels" . | nindent 4 }}
spec:
  # A second replica only repeats the work.
  replicas: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{ merge (fromYaml $selector) .Values.podLabels (.Values.commonLabels | default dict) | toJson }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "pi-sync.serviceAccount" . }}
      # An existing account may have turned this off.
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: 10
      {{- include "pi-sync.pod" . | nindent 6 }}
      containers:
        - name: sync
          image: {{ required "the image is missing. Push it to your registry, and add --set image=REGISTRY/pi-secrets:TAG" .Values.image | quote }}
          {{- include "pi-sync.container" . | nindent 10 }}
          args:
            - sync
            - {{ join "," .Values.namespaces | printf "--namespaces=%s" | quote }}
            {{- with include "pi-sync.namespaceSelector" . }}
            - {{ printf "--namespace-selector=%s" . | quote }}
            {{- end }}
            {{- with .Values.serviceAccounts }}
            - --service-accounts={{ join "," . }}
            {{- end }}
            {{- /* `with` alone would skip the number 0. */}}
            {{- with get .Values "keepNamesFor" | list | join "" }}
            - --keep-names-for={{ . }}
            {{- end }}
            {{- with .Values.connection.region }}
            - --region={{ join "," . }}
            {{- end }}
            {{- if .Values.keep }}
            - --keep
            {{- end }}
            {{- if .Values.adopt }}
            - --adopt
            {{- end }}
            - "--monitor-listen=[::]:7106"
          env: {{- include "pi-sync.env" $login | nindent 12 }}
          ports:
            - {name: monitor, containerPort: 7106}
          livenessProbe:
            httpGet: {path: /livez, port: monitor}
            timeoutSeconds: 5
            periodSeconds: 20
          # Routes no traffic. It shows a rollout whether the sync reaches Pi and Kubernetes.
          readinessProbe:
            httpGet: {path: /readyz, port: monitor}
            timeoutSeconds: 5
            periodSeconds: 5
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: pi, mountPath: /etc/pi, readOnly: true}
      volumes: {{- include "pi-sync.volume" $login | nindent 8 }}
{{- end }}
