{{- /*
Each node has its own Service, StatefulSet, volume and Secret, named by its id. An id is never used
again, so a replacement cannot get the address, the disk or the key of another node.
*/}}
{{- $node := set (deepCopy .Values.node) "affinity" (include "pi.nodeAffinity" . | fromYaml) }}
{{- $account := $node.serviceAccount | default dict }}
{{- $accountName := $account.name }}
{{- if $account.create }}
{{- $accountName = $accountName | default "pi-node" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "pi.access" (dict "root" . "name" $accountName "ofAccess" $account.annotations) | nindent 2 }}
{{- end }}
{{- range $id, $config := .Values.generated.nodes }}
{{- $isHeld := false }}
{{- range $.Values.hold }}{{ $isHeld = or $isHeld (eq (toString (int64 .)) $id) }}{{ end }}
{{- $labels := set (include "pi.nodes" $ | fromYaml) "secrets.pi/node" $id }}
{{- $mounts := list (dict "name" "files" "mountPath" "/etc/pi-region" "readOnly" true) (dict "name" "data" "mountPath" "/var/lib") }}
{{- $mounts = concat $mounts ($node.volumeMounts | default list) }}
---
# A pod's own DNS name would stay cached with its old address after a restart.
apiVersion: v1
kind: Service
metadata:
  name: pi-node-{{ $id }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "pi.labels" $ | nindent 4 }}
    {{- toYaml $labels | nindent 4 }}
spec:
  # A node is not ready before it is a member, or without a quorum. It must be reachable then, too.
  publishNotReadyAddresses: true
  selector:
    {{- toYaml $labels | nindent 4 }}
  ports:
    - {name: client, port: 7101}
    - {name: raft, port: 7102}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pi-node-{{ $id }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "pi.labels" $ | nindent 4 }}
    {{- toYaml $labels | nindent 4 }}
  # The next upgrade or rollback compares its CAs and seal keys with these.
  annotations:
    secrets.pi/ca-ids: {{ join "," $.Values.generated.caIds | quote }}
  {{- with $.Values.generated.sealStages }}
    secrets.pi/seal-secret: {{ $.Values.generated.sealSecret }}
    secrets.pi/seal-stages: {{ toJson . | quote }}
  {{- end }}
spec:
  serviceName: pi-node-{{ $id }}
  replicas: 1
  # The Job pi-rollout restarts the pods. Kubernetes cannot tell whether a node has caught up.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels:
      {{- toYaml $labels | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "pi.podLabels" (list $ $node $labels) | nindent 8 }}
        {{- if not $node.ownMachine }}
        secrets.pi/shares-machine: "true"
        {{- end }}
      annotations:
        {{- include "pi.annotations" (list $node $config) | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      # Long enough for a node to transfer leadership and finish running requests.
      terminationGracePeriodSeconds: 30
      {{- include "pi.pod" (list $ $node) | nindent 6 }}
      {{- with $accountName }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      {{- if not $node.topologySpreadConstraints }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "pi.nodes" $ | nindent 14 }}
      {{- end }}
      {{- if or $node.sidecars (not $isHeld) }}
      initContainers:
        {{- with $node.sidecars }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not $isHeld }}
        - name: prepare
          command: [pi-region, pod, prepare, --config, /etc/pi-region/pi-region.toml]
          {{- include "pi.container" (list $ $node) | nindent 10 }}
          volumeMounts:
            {{- toYaml $mounts | nindent 12 }}
        {{- end }}
      {{- end }}
      containers:
        {{- if $isHeld }}
        - name: held
          command: [pi-region, pod, hold]
          {{- /* With this variable, `pi-region restore` and `recover` print the chart's next step. */}}
          {{- $env := append ($node.env | default list) (dict "name" "CHART_HELD" "value" "true") }}
          {{- include "pi.container" (list $ (set (deepCopy $node) "env" $env)) | nindent 10 }}
          volumeMounts:
            {{- toYaml (append $mounts (dict "name" "tmp" "mountPath" "/tmp")) | nindent 12 }}
        {{- else }}
        - name: node
          command: [pi-region, serve, --config, /etc/pi-region/pi-region.toml]
          {{- $env := $node.env | default list }}
          {{- if ($.Values.backup).enabled }}
          {{- /* The default of `backup.expected_every_s`, which an older image would refuse as a setting. */}}
          {{- $env = append $env (dict "name" "CHART_BACKUP_EVERY_S" "value" (include "pi.backupEvery" $)) }}
          {{- end }}
          {{- include "pi.container" (list $ (set (deepCopy $node) "env" $env)) | nindent 10 }}
          ports:
            - {name: client, containerPort: 7101}
            - {name: raft, containerPort: 7102}
            - {name: monitor, containerPort: 7103}
          # No liveness probe: a node that cannot continue exits by itself, and may take long to
          # open its disk. Readiness only drives the disruption budget: a node counts once it has
          # been a member with a leader for half a minute, which gives it time to catch up. It does
          # not count while it lacks an encryption seed that another node has.
          readinessProbe:
            httpGet: {path: /readyz, port: monitor, scheme: HTTPS}
            timeoutSeconds: 3
            periodSeconds: 5
            successThreshold: 6
            failureThreshold: 2
          volumeMounts:
            {{- toYaml $mounts | nindent 12 }}
        {{- end }}
      volumes:
        - name: files
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: pi-node-{{ $id }}}
              {{- with $.Values.generated.sealSecret }}
              - secret: {name: {{ . }}}
              {{- end }}
              - {{ include "pi.config" "pi-region.toml" | indent 16 | trim }}
        {{- if $isHeld }}
        - {name: tmp, emptyDir: {}}
        {{- end }}
        {{- with $node.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  # Kubernetes creates the claim and never deletes it. Helm and GitOps tools do not own it.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $node.storageClassName }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ $node.storage | quote }}}
{{- end }}
---
# At most one node may be evicted. `maxUnavailable` would not count a node that has no pod. A held
# pod is ready without a server, and a pod whose node is in `hold` would come back without one. So no
# node may be evicted while that value is set.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pi-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pi.labels" . | nindent 4 }}
spec:
  minAvailable: {{ sub (len (.Values.generated.nodes | default dict)) (empty .Values.hold | ternary 1 0) }}
  selector:
    matchLabels:
      {{- include "pi.nodes" . | nindent 6 }}
