{{- /*
With a domain, each node has a second Service for the gateways of other regions. It has only the
client port, so the Raft port stays inside the namespace.
*/}}
{{- with $domain := .Values.generated.domain }}
{{- /* Stored data: with `--reuse-values`, a release that began with 0.7.1 has no defaults here. */}}
{{- $service := $.Values.node.externalService | default dict }}
{{- $type := $service.type | default "LoadBalancer" }}
{{- if and (eq $type "LoadBalancer") (not $service.loadBalancerSourceRanges) }}
{{- fail (printf "the value `node.externalService.loadBalancerSourceRanges` is missing. Region %s has the domain %s, so each node gets a load balancer, and any client could use up its TLS handshakes. List the addresses from which the other regions' gateways connect, such as [192.0.2.0/24]" $.Values.generated.region $domain) }}
{{- end }}
{{- range $id, $_ := $.Values.generated.nodes }}
{{- $labels := set (include "pi.nodes" $ | fromYaml) "secrets.pi/node" $id }}
{{- $name := printf "pi-node-%s.%s" $id $domain }}
{{- /* ExternalDNS reads the first key from 0.22 on, and the second one before. */}}
{{- $record := dict "external-dns.kubernetes.io/hostname" $name "external-dns.alpha.kubernetes.io/hostname" $name }}
---
apiVersion: v1
kind: Service
metadata:
  name: pi-node-{{ $id }}-external
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "pi.labels" $ | nindent 4 }}
    {{- toYaml $labels | nindent 4 }}
  annotations:
    {{- merge $record ($service.annotations | default dict) | toYaml | nindent 4 }}
spec:
  type: {{ $type }}
  {{- if eq $type "LoadBalancer" }}
  # Preserves the gateways' IP addresses, by which a node limits connections.
  externalTrafficPolicy: Local
  loadBalancerSourceRanges: {{ toJson $service.loadBalancerSourceRanges }}
  {{- with $service.loadBalancerClass }}
  loadBalancerClass: {{ toJson . }}
  {{- end }}
  {{- end }}
  # Gateways must reach a new node before it is promoted, and so before it is ready.
  publishNotReadyAddresses: true
  selector:
    {{- toYaml $labels | nindent 4 }}
  ports:
    - {name: client, port: 7101}
{{- end }}
{{- end }}
