{{- /*
The CAs are in Secrets that kubectl applies, and servers load them within a minute. So only the API
server can refuse a secrets.yaml that brings a retired CA back. `pi-region generate` annotates each
Secret with the stages of its CAs.

Helm and Argo CD keep both objects, because outdated values and a rollback would otherwise delete
them. Without IgnoreExtraneous, Argo CD would then report the application as out of sync.

The generated values ask for the policy once a CA was retired. The operator's own value wins.
*/}}
{{- $byDefault := and .Values.generated.protectCa (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
{{- if hasKey .Values "protectCa" | ternary .Values.protectCa $byDefault }}
{{- $name := printf "pi-ca.%s.%s" .Release.Namespace .Release.Name }}
{{- $keep := dict
  "helm.sh/resource-policy" "keep"
  "argocd.argoproj.io/sync-options" "Prune=false"
  "argocd.argoproj.io/compare-options" "IgnoreExtraneous" }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "pi.labels" . | nindent 4 }}
  annotations:
    {{- toYaml $keep | nindent 4 }}
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [secrets], operations: [UPDATE]}
  matchConditions:
    - name: has-cas
      expression: oldObject.metadata.?annotations.orValue({}).exists(key, key.startsWith('ca.secrets.pi/'))
    - name: content-changes
      expression: object.?data.orValue({}) != oldObject.?data.orValue({})
  variables:
    - name: present
      expression: oldObject.metadata.annotations
    - name: wanted
      expression: object.metadata.?annotations.orValue({})
    - name: cas
      expression: >-
        (variables.present.map(key, key) + variables.wanted.map(key, key))
        .filter(key, key.startsWith('ca.secrets.pi/'))
    - name: steps
      expression: >-
        variables.cas.map(ca, (ca in variables.present ? variables.present[ca] : '') + '>' +
        (ca in variables.wanted ? variables.wanted[ca] : ''))
  validations:
    # Stored data: a file without annotations is from 0.5.0, and so older than the Secret that has
    # them.
    - expression: >-
        'active>replaced' in variables.steps || 'active>retired' in variables.steps ||
        'active>restored' in variables.steps ||
        variables.wanted.exists(key, key in variables.cas) &&
        !variables.steps.exists(step, step in {{ include "pi.stepsBack" . }})
      message: >-
        this secrets.yaml is outdated, and would undo a step of replacing the CA. Get the latest
        cluster file and `keys`, run `pi-region generate FILE`, and apply its secrets.yaml. If there
        is no later copy, or this file is the right one, see
        /usr/share/doc/pi-secrets/operating/kubernetes-keys.md
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "pi.labels" . | nindent 4 }}
  annotations:
    {{- toYaml $keep | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
