# The namespace of the servers. Keep it out of the kustomization: `kubectl delete -k` would delete it,
# and with it the nodes' volumes and the seal key.
apiVersion: v1
kind: Namespace
metadata:
  name: pi
  labels:
    pod-security.kubernetes.io/enforce: restricted
  # Argo CD and Flux leave the namespace.
  # Compatibility with 0.3.0: they do so even if its manifests created the namespace.
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
