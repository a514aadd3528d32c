{{- /*
Runs before an upgrade or a rollback changes anything. It refuses an outdated cluster file, and takes
nodes out of the region before Helm deletes their pods. For a restore or a recovery, which holds a
node, it deletes the old nodes itself.

Argo CD also runs it before the first installation. Its permissions are therefore hooks, too, and it
starts without the Secret pi-rollout.
*/}}
{{- $hook := dict "helm.sh/hook" "pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $ofAccess := merge (dict "helm.sh/hook-weight" "-1") $hook }}
{{- /*
This annotation makes Helm print a refusal. It crashes Flux's helm-controller, which then blocks all
its releases (fluxcd/helm-controller#1562). Flux adds "+" and the commit to a chart's version.
*/}}
{{- $isFlux := or (.Capabilities.APIVersions.Has "helm.toolkit.fluxcd.io/v2") (contains "+" .Chart.Version) }}
{{- $ofJob := $isFlux | ternary $hook (merge (dict "helm.sh/hook-output-log-policy" "hook-failed") $hook) }}
{{- $claims := dict "apiGroups" (list "") "resources" (list "persistentvolumeclaims") "verbs" (list "list") }}
{{- $rules := list $claims (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "verbs" (list "list")) }}
{{- if .Values.hold }}
{{- $rules = list $claims
  (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "verbs" (list "list" "delete"))
  (dict "apiGroups" (list "") "resources" (list "services") "verbs" (list "list" "delete")) }}
{{- end }}
{{- $jobSpec := dict "backoffLimit" 0 "activeDeadlineSeconds" 600 "ttlSecondsAfterFinished" 86400 }}
{{- include "pi.job" (dict "root" . "name" "pi-check" "options" (list "--check") "rules" $rules "jobSpec" $jobSpec "ofJob" $ofJob "ofAccess" $ofAccess) }}
