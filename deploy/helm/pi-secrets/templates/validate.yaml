{{- /* What values.schema.json cannot check, or cannot explain. */}}
{{- $generated := .Values.generated }}
{{- if not $generated }}
{{- fail "the generated values are missing. Run `pi-region generate cluster.toml`, and add `-f REGION/values.yaml`" }}
{{- end }}

{{- if not .Values.image }}
{{- fail "the value `image` is missing. Push the image pi-secrets to your registry (docs/install.md), and add `--set image=REGISTRY/pi-secrets:TAG`" }}
{{- end }}

{{- if ne .Release.Namespace $generated.namespace }}
{{- fail (printf "the release is in the namespace %q, but the nodes' addresses and Secrets are in %q. Add `--namespace %s`, or change `namespace` in the cluster file" .Release.Namespace $generated.namespace $generated.namespace) }}
{{- end }}

{{- range .Values.hold }}
{{- if not (hasKey $.Values.generated.nodes (toString (int64 .))) }}
{{- fail (printf "cannot hold node %d: the region's nodes are %s" (int64 .) (keys $.Values.generated.nodes | sortAlpha | join ", ")) }}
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
