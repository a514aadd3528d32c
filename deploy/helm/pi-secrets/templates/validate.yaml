{{- /* What values.schema.json cannot check, or cannot explain. */}}
{{- $generated := .Values.generated }}
{{- if not $generated }}
{{- fail "the generated values are missing. Use `pi cluster deploy -f cluster.toml`, or run `pi-region generate cluster.toml` and add `-f REGION/values.yaml`" }}
{{- end }}

{{- if not .Values.image }}
{{- fail "the value `image` is missing. Push the image pi-secrets to your registry (docs/install.md), and add `image: REGISTRY/pi-secrets:TAG` to your values.yaml" }}
{{- end }}

{{- /* Helm drops the defaults below a key that is empty in the operator's values. */}}
{{- range $path := list "node" "node.storage" "gateway" "gateway.service" "gateway.service.type" "rollout" "networkPolicy" "networkPolicy.enabled" }}
{{- $value := $.Values }}
{{- range splitList "." $path }}
{{- if not (hasKey $value .) }}
{{- fail (printf "the value `%s` is empty, which removes the chart's default. Delete its line from your values" $path) }}
{{- end }}
{{- $value = get $value . }}
{{- end }}
{{- end }}

{{- if ne .Release.Namespace $generated.namespace }}
{{- fail (printf "the release is in the namespace %q, but the nodes' addresses and Secrets are in %q. Add `--namespace %s`, or change `namespace` in the cluster file" .Release.Namespace $generated.namespace $generated.namespace) }}
{{- end }}

{{- range .Values.hold }}
{{- if not (hasKey $.Values.generated.nodes (toString (int64 .))) }}
{{- fail (printf "cannot hold node %d: the region's nodes are %s" (int64 .) (keys $.Values.generated.nodes | sortAlpha | join ", ")) }}
{{- end }}
{{- end }}

{{- if not (or (hasKey (.Values.backup | default dict) "enabled") (include "pi.hasBackupDir" .)) }}
{{- fail "the value `backup.enabled` is missing. Without backups, the loss of the namespace destroys the region's data. To schedule them: /usr/share/doc/pi-secrets/operating/kubernetes-backups.md#schedule-backups. To run without them for now, add `backup: {enabled: false}` to your values.yaml" }}
{{- end }}

{{- if (.Values.backup).enabled }}
{{- $upload := .Values.backup.upload | default dict }}
{{- $example := "/usr/share/doc/pi-secrets/operating/kubernetes-backups.md has an example" }}
{{- if not $upload.image }}
{{- fail (print "the value `backup.upload.image` is missing. With `backup.enabled`, name the image that stores each backup, such as rclone's. " $example) }}
{{- end }}
{{- $mayHaveBucket := $upload.envFrom }}
{{- range $upload.env }}{{ $mayHaveBucket = or $mayHaveBucket (eq .name "BUCKET") }}{{ end }}
{{- if not (or $upload.command $mayHaveBucket) }}
{{- fail (print "the default of `backup.upload.command` needs the variable BUCKET. Pass it in `backup.upload.envFrom` or `backup.upload.env`, or set a command of your own. " $example) }}
{{- end }}
{{- end }}

{{- /*
Outdated values must not take a seal key back. In a rollback, the Job pi-check does this. A restore,
which holds a node, gives up the old nodes' data, so it does not need their keys.
*/}}
{{- $latest := printf "First check that this is the right Kubernetes context. Get the latest cluster file and `keys`, and run `pi cluster deploy -f cluster.toml`. If there is no later copy, or the release was installed with the wrong keys, see /usr/share/doc/pi-secrets/operating/kubernetes-keys.md. To restore a backup: `pi cluster restore -f cluster.toml -r %s BACKUP`, which works with the chart's value `hold`: /usr/share/doc/pi-secrets/operating/backups.md#restore-a-region" $generated.region }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $annotations := .metadata.annotations | default dict }}
{{- $secret := get $annotations "secrets.pi/seal-secret" }}
{{- $isGivenUp := and $.Values.hold (not (hasKey $generated.nodes (dig "labels" "secrets.pi/node" "" .metadata))) }}
{{- if and $secret (not $isGivenUp) (ne $secret ($generated.sealSecret | default "")) }}
{{- $present := get $annotations "secrets.pi/seal-stages" | fromJson }}
{{- $wanted := $generated.sealStages | required (print "the values have other seal keys than the nodes, and do not record their stages. " $latest) }}
{{- $isLater := false }}
{{- range $id, $stage := $present }}
{{- $isLater = or $isLater (and (eq $stage "active") (has (get $wanted $id) (list "replaced" "retired" "restored"))) }}
{{- end }}
{{- range $id := keys $present $wanted | sortAlpha }}
{{- if and (not $isLater) (has (print (get $present $id) ">" (get $wanted $id)) (include "pi.stepsBack" $ | fromJsonArray)) }}
{{- fail (printf "the values are outdated: the seal key %s is %s on the nodes, but %s in the values. %s" $id (get $present $id | default "unknown") (get $wanted $id | default "unknown") $latest) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Kubernetes would refuse these changes halfway through an upgrade. */}}
{{- range $id, $_ := $generated.nodes }}
{{- with lookup "apps/v1" "StatefulSet" $.Release.Namespace (print "pi-node-" $id) }}
{{- $claim := (first .spec.volumeClaimTemplates).spec }}
{{- $present := printf "%q and %q" $claim.resources.requests.storage ($claim.storageClassName | default "") }}
{{- $wanted := printf "%q and %q" (include "pi.storage" $) ($.Values.node.storageClassName | default "") }}
{{- if ne $present $wanted }}
{{- fail (printf "`node.storage` and `node.storageClassName` cannot change: node %s has %s, not %s. Set them back. To grow its volume: `kubectl edit pvc data-pi-node-%s-0 -n %s`" $id $present $wanted $id $.Release.Namespace) }}
{{- end }}
{{- end }}
{{- end }}

{{- with lookup "v1" "Service" .Release.Namespace "pi-gateway" }}
{{- $service := $.Values.gateway.service }}
{{- $present := .spec.loadBalancerClass | default "" }}
{{- /* A cloud's webhook may have set a class that the values never had. */}}
{{- $wanted := $service.loadBalancerClass | default "" }}
{{- $isFromValues := or $wanted (hasKey (.metadata.labels | default dict) "secrets.pi/class-from-values") }}
{{- if and (eq .spec.type "LoadBalancer") (eq $service.type "LoadBalancer") $isFromValues (ne $present $wanted) }}
{{- fail (printf "`gateway.service.loadBalancerClass` cannot change from %q to %q. Set it back, or first give up the load balancer and its address: `kubectl delete service pi-gateway -n %s`" $present $wanted $.Release.Namespace) }}
{{- end }}
{{- end }}
