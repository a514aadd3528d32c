//! Finds misspelt and misplaced fields in a pod's manifest.
//!
//! Kubernetes keeps unknown fields out and warns about them. Here they are kept, so a misspelt
//! `imagePullSecrets` would silently become an anonymous pull. The lists are those of Kubernetes
//! 1.34. Only the objects that Pi reads are checked: the manifest, its metadata, its spec and its
//! containers.

use serde_json::{Map, Value};

const TOP: &[&str] = &["apiVersion", "kind", "metadata", "spec", "status"];

const METADATA: &[&str] = &[
    "annotations",
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generateName",
    "generation",
    "labels",
    "managedFields",
    "name",
    "namespace",
    "ownerReferences",
    "region",
    "resourceVersion",
    "selfLink",
    "uid",
];

const SPEC: &[&str] = &[
    "activeDeadlineSeconds",
    "affinity",
    "automountServiceAccountToken",
    "containers",
    "dnsConfig",
    "dnsPolicy",
    "enableServiceLinks",
    "ephemeralContainers",
    "hostAliases",
    "hostIPC",
    "hostNetwork",
    "hostPID",
    "hostUsers",
    "hostname",
    "hostnameOverride",
    "imagePullSecrets",
    "initContainers",
    "nodeName",
    "nodeSelector",
    "os",
    "overhead",
    "preemptionPolicy",
    "priority",
    "priorityClassName",
    "readinessGates",
    "resourceClaims",
    "resources",
    "restartPolicy",
    "runtimeClassName",
    "schedulerName",
    "schedulingGates",
    "securityContext",
    "serviceAccount",
    "serviceAccountName",
    "setHostnameAsFQDN",
    "shareProcessNamespace",
    "subdomain",
    "terminationGracePeriodSeconds",
    "tolerations",
    "topologySpreadConstraints",
    "volumes",
    "workloadRef",
];

const CONTAINER: &[&str] = &[
    "args",
    "command",
    "env",
    "envFrom",
    "image",
    "imagePullPolicy",
    "lifecycle",
    "livenessProbe",
    "name",
    "ports",
    "readinessProbe",
    "resizePolicy",
    "resources",
    "restartPolicy",
    "restartPolicyRules",
    "securityContext",
    "startupProbe",
    "stdin",
    "stdinOnce",
    "terminationMessagePath",
    "terminationMessagePolicy",
    "tty",
    "volumeDevices",
    "volumeMounts",
    "workingDir",
];

/// Where each known field belongs, for fields that are found elsewhere. The spec comes first: its
/// fields are the ones that are misplaced most.
const PLACES: [(&str, &[&str]); 4] =
    [("spec", SPEC), ("spec.containers[]", CONTAINER), ("metadata", METADATA), ("", TOP)];

/// The most unknown fields that are named. The advice for one takes up to 130 edit distances.
const NAMED_MAX: usize = 10;

/// The unknown fields of a manifest.
#[derive(Default)]
pub(super) struct Unknown {
    pub(super) warnings: Vec<String>,
    /// The warnings about fields that resemble a known one.
    pub(super) mistakes: Vec<String>,
    count: usize,
}

/// Warnings for the first unknown fields, which name the field that was probably meant.
pub(super) fn examine(manifest: &Map<String, Value>) -> Unknown {
    let mut unknown = unknown_fields(manifest);
    let count = unknown.count;
    if count > NAMED_MAX {
        let summary =
            format!("the manifest has {count} unknown fields; only the first {NAMED_MAX} are named");
        unknown.warnings.push(summary);
    }
    unknown
}

fn unknown_fields(manifest: &Map<String, Value>) -> Unknown {
    let mut unknown = Unknown::default();
    check(manifest, "", TOP, &mut unknown);
    if let Some(Value::Object(metadata)) = manifest.get("metadata") {
        check(metadata, "metadata", METADATA, &mut unknown);
    }
    let Some(Value::Object(spec)) = manifest.get("spec") else { return unknown };
    check(spec, "spec", SPEC, &mut unknown);
    for list in ["initContainers", "containers"] {
        let Some(Value::Array(containers)) = spec.get(list) else { continue };
        for (number, container) in containers.iter().enumerate() {
            if let Value::Object(container) = container {
                check(container, &format!("spec.{list}[{number}]"), CONTAINER, &mut unknown);
            }
        }
    }
    unknown
}

fn check(object: &Map<String, Value>, path: &str, known: &[&str], unknown: &mut Unknown) {
    for key in object.keys().filter(|key| !known.contains(&key.as_str())) {
        unknown.count += 1;
        if unknown.count > NAMED_MAX {
            continue;
        }
        let advice = match (likely(key, known), place_of(key)) {
            (Some(meant), _) => Some(format!("did you mean {meant}?")),
            (None, Some((place, field))) => Some(format!("{field} belongs in {place}")),
            (None, None) => None,
        };

        let field = join(path, &shown(key));
        let warning = format!("unknown field {field:?}: {}", advice.as_deref().unwrap_or("it is ignored"));
        unknown.mistakes.extend(advice.map(|_| warning.clone()));
        unknown.warnings.push(warning);
    }
}

fn join(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

/// The known field that a key is a misspelling of: at most two letters differ, whatever their case.
fn likely<'a>(key: &str, known: &[&'a str]) -> Option<&'a str> {
    let edits = |field: &'a str| {
        // Short names allow fewer edits, because two edits would give a different word.
        let allowed = (field.len() / 4).min(2);
        // The edit distance takes quadratic time, and is at least the difference of the lengths.
        if key.len().abs_diff(field.len()) > allowed {
            return None;
        }
        let edits = strsim::osa_distance(&key.to_ascii_lowercase(), &field.to_ascii_lowercase());
        (edits <= allowed).then_some((edits, field))
    };
    known.iter().copied().filter_map(edits).min().map(|(_, field)| field)
}

/// Where a field of another object belongs, with its right spelling.
fn place_of(key: &str) -> Option<(&'static str, &'static str)> {
    PLACES.into_iter().find_map(|(place, fields)| {
        let place = if place.is_empty() { "the top level of the manifest" } else { place };
        likely(key, fields).map(|field| (place, field))
    })
}

/// Truncates a key for a message, because keys can have any length.
fn shown(key: &str) -> String {
    match key.char_indices().nth(60) {
        None => key.to_owned(),
        Some((end, _)) => format!("{}…", &key[..end]),
    }
}
