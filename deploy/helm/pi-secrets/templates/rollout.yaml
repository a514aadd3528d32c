{{- /*
Adds and removes nodes until the region matches the cluster file, and restarts outdated pods. It also
deletes the nodes that a failed revision has left, unless they are members.

It is not a hook. A new node is not ready before this Job has added it, so `helm upgrade --wait`
and GitOps tools could wait for the node, and never start a hook that comes after it.
*/}}
{{- if not .Values.hold }}
{{- $pods := list }}
{{- range keys (.Values.generated.nodes | default dict) | sortAlpha }}{{ $pods = append $pods (printf "pi-node-%s-0" .) }}{{ end }}
{{- $rules := list
  (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "verbs" (list "list" "delete"))
  (dict "apiGroups" (list "") "resources" (list "services") "verbs" (list "list" "delete"))
  (dict "apiGroups" (list "") "resources" (list "pods") "verbs" (list "delete") "resourceNames" $pods) }}
{{- /* The command fails only if it refuses the cluster file. An evicted pod is replaced. */}}
{{- $evicted := dict "action" "Ignore" "onPodConditions" (list (dict "type" "DisruptionTarget" "status" "True")) }}
{{- $jobSpec := dict "backoffLimit" 1 "podFailurePolicy" (dict "rules" (list $evicted)) }}
{{- include "pi.job" (dict "root" . "name" "pi-rollout" "options" list "rules" $rules "jobSpec" $jobSpec) }}
{{- end }}
