//! Recognizes the labels and annotations of other tools. In the lists, a final `*` matches any
//! text.

use super::LAST_APPLIED;

/// Labels and annotations (*marks*) by which a tool claims a Secret, to overwrite or delete it
/// later. A secret in Pi may have them, but its copy in Kubernetes does not get them.
const CLAIMS: &[&str] = &[
    // kubectl, Helm, Argo CD and Flux. Their other keys can protect a Secret from pruning.
    LAST_APPLIED,
    "applyset.kubernetes.io/part-of",
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "meta.helm.sh/release-name",
    "meta.helm.sh/release-namespace",
    "argocd.argoproj.io/instance",
    "argocd.argoproj.io/tracking-id",
    "kustomize.toolkit.fluxcd.io/name",
    "kustomize.toolkit.fluxcd.io/namespace",
    "helm.toolkit.fluxcd.io/name",
    "helm.toolkit.fluxcd.io/namespace",
    // k3s, RKE2 and Fleet.
    "objectset.rio.cattle.io/*",
    // Controllers that generate or replicate Secrets.
    "reconcile.external-secrets.io/*",
    "reflector.v1.k8s.emberstack.com/*",
    "replicator.v1.mittwald.de/*",
    "kubed.appscode.com/*",
    "secretgen.carvel.dev/*",
    "cleanup.kyverno.io/*",
    "generate.kyverno.io/*",
    "policy.kyverno.io/*",
    "kyverno.io/generated-by-*",
];

/// The exceptions to [`CLAIMS`]: marks that ask another controller to replicate a Secret. The sync
/// leaves them, because that controller may otherwise delete its replicas, which Pi does not have.
const OFFERS: &[&str] = &[
    "reflector.v1.k8s.emberstack.com/reflection-*",
    "replicator.v1.mittwald.de/replicate-to*",
    "replicator.v1.mittwald.de/replication-allowed*",
    "replicator.v1.mittwald.de/keep-owner-references",
    "replicator.v1.mittwald.de/strip-labels",
    "kubed.appscode.com/sync*",
    "generate.kyverno.io/clone-source",
];

/// Whether a label or an annotation belongs to the tool that manages a Secret, which may be a sync.
pub fn is_ownership_key(key: &str) -> bool {
    is_in(CLAIMS, key) || is_in(&["secrets.pi/*", "helm.sh/*"], key)
}

/// Whether a label or an annotation lets another controller replicate a Secret.
pub fn is_replication_offer(key: &str) -> bool {
    is_in(OFFERS, key)
}

pub(super) fn is_claim(key: &str) -> bool {
    is_in(CLAIMS, key) && !is_replication_offer(key)
}

fn is_in(patterns: &[&str], key: &str) -> bool {
    patterns.iter().any(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => key.starts_with(prefix),
        None => key == *pattern,
    })
}
