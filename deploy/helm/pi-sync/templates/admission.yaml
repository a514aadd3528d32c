{{/*
A pod gets its account's pull secrets only when it is created, which can be before the sync has seen
a new namespace. This policy adds the names inside the API server. The kubelet retries its pull until
the copies exist.
*/}}
{{- if and .Values.namespaces .Values.admission.pullSecrets }}
{{- $name := include "pi-sync.globalName" . }}
{{- $version := semverCompare ">=1.36.0-0" .Capabilities.KubeVersion.Version | ternary "v1" "v1beta1" }}
{{- $pattern := include "pi-sync.targets" . | replace "*" ".*" | replace " " "|" }}
apiVersion: admissionregistration.k8s.io/{{ $version }}
kind: MutatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "pi-sync.labels" . | nindent 4 }}
spec:
  # An error of this policy must not prevent a pod.
  failurePolicy: Ignore
  reinvocationPolicy: IfNeeded
  matchConstraints:
    namespaceSelector: {{ toJson .Values.namespaceSelector }}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}
  matchConditions:
    - name: namespace-gets-copies
      expression: request.namespace.matches('^({{ $pattern }})$')
    # Kubernetes refuses the mirror of a static pod if it names a Secret.
    - name: not-a-static-pod
      expression: "!object.metadata.?annotations['kubernetes.io/config.mirror'].hasValue()"
  variables:
    - name: present
      expression: object.spec.?imagePullSecrets.orValue([]).map(it, it.?name.orValue(''))
    - name: missing
      expression: {{ printf "%s.filter(name, !(name in variables.present))" (toJson .Values.admission.pullSecrets) | squote }}
  mutations:
    # `add` replaces a list that exists, so the patch repeats the pod's own names.
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          [JSONPatch{op: 'add', path: '/spec/imagePullSecrets',
          value: (variables.present + variables.missing).map(name, {'name': name})}]
---
apiVersion: admissionregistration.k8s.io/{{ $version }}
kind: MutatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "pi-sync.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
{{- end }}
