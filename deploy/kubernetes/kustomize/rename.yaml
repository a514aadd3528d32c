# Kustomize's `namespace:` also renames the namespace that ../common.yaml protects.
namespace:
  - kind: ValidatingWebhookConfiguration
    path: webhooks/namespaceSelector/matchLabels/kubernetes.io\/metadata.name
