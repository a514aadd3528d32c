//! Validates a pod's manifest by Kubernetes' rules, and collects every violation.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::json::Compact;
use super::{Container, Manifest, PullPolicy, fields};
use crate::invalid::quoted;
use crate::limits::{POD_CONTAINERS_MAX, POD_MANIFEST_BYTES_MAX, POD_PULL_SECRETS_MAX};
use crate::{Invalid, Labels, PodName, SecretName, kubernetes};

/// Metadata that only a server writes. An exported manifest has it, and a create drops it.
const SERVER_METADATA: [&str; 11] = [
    "uid",
    "resourceVersion",
    "creationTimestamp",
    "deletionTimestamp",
    "generation",
    "managedFields",
    "selfLink",
    "region",
    "ownerReferences",
    "finalizers",
    "deletionGracePeriodSeconds",
];

const PULL_POLICIES: [(&str, PullPolicy); 3] = [
    ("Always", PullPolicy::Always),
    ("IfNotPresent", PullPolicy::IfNotPresent),
    ("Never", PullPolicy::Never),
];

/// The field is only validated, so its texts stand for no value.
const RESTART_POLICIES: [(&str, ()); 3] = [("Always", ()), ("OnFailure", ()), ("Never", ())];

pub(super) fn manifest(json: &[u8]) -> Result<Manifest, Vec<Invalid>> {
    let refuse = |reason: String| vec![Invalid::new("manifest", reason)];
    check_size(json.len()).map_err(refuse)?;
    let Compact(mut value) =
        serde_json::from_slice(json).map_err(|error| refuse(format!("is not valid JSON: {error}")))?;
    let object = value.as_object_mut().ok_or_else(|| refuse("must be a JSON object".to_owned()))?;
    let fields::Unknown { mut warnings, mut mistakes, .. } = fields::examine(object);
    if let Some(warning) = remove_server_fields(object) {
        warnings.push(warning.to_owned());
        mistakes.push(warning.to_owned());
    }
    fill_missing_values(&mut value);

    let errors = RefCell::new(Vec::new());
    let top = |key: &str| Field { value: &value[key], path: key.to_owned(), errors: &errors };
    top("apiVersion").constant("v1");
    top("kind").constant("Pod");
    let metadata = top("metadata");
    let name = pod_name(&metadata);
    let namespace = metadata.get("namespace");
    let namespace = namespace.text().and_then(|text| namespace.check(text.parse()));
    let labels = metadata.get("labels").labels();
    let annotations = annotations(&metadata.get("annotations"));
    let spec = top("spec");
    if spec.value.is_null() {
        spec.refuse("Required value");
    } else if !spec.value.is_object() {
        spec.refuse("Invalid value: must be an object");
    }
    let containers = containers(&spec);
    let pull_secrets = pull_secrets(&spec.get("imagePullSecrets"));
    let node_selector = spec.get("nodeSelector").labels();
    spec.get("restartPolicy").one_of(&RESTART_POLICIES);

    let json = value.to_string();
    let mut errors = errors.take();
    if let Err(reason) = check_size(json.len()) {
        errors.push(Invalid::new("manifest", reason));
    }

    match name {
        Some(name) if errors.is_empty() => Ok(Manifest {
            name,
            namespace,
            labels,
            annotations,
            pull_secrets,
            node_selector,
            containers,
            json,
            warnings,
            mistakes,
        }),
        _ => Err(errors),
    }
}

fn pod_name(metadata: &Field<'_>) -> Option<PodName> {
    let name = metadata.get("name");
    if let Some(fields) = metadata.object()
        && fields.contains_key("generateName")
        && !fields.contains_key("name")
    {
        name.refuse("Required value: specify a name (generateName is not supported)");
        return None;
    }
    name.check(name.required()?.parse())
}

fn check_size(bytes: usize) -> Result<(), String> {
    if bytes <= POD_MANIFEST_BYTES_MAX {
        return Ok(());
    }
    Err(format!("Too long: must have at most {POD_MANIFEST_BYTES_MAX} bytes of JSON, has {bytes}"))
}

/// Returns a warning if the user has chosen the pod's machine.
fn remove_server_fields(object: &mut Map<String, Value>) -> Option<&'static str> {
    // In an exported pod a server chose the machine, so the user needs no warning about it. A dry
    // run prints an empty status.
    let status = object.shift_remove("status");
    let is_exported = status.as_ref().and_then(Value::as_object).is_some_and(|status| !status.is_empty());
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        for key in SERVER_METADATA {
            metadata.shift_remove(key);
        }
    }

    let node = object.get_mut("spec")?.as_object_mut()?.shift_remove("nodeName")?;
    (!node.is_null() && node != "" && !is_exported).then_some(
        "spec.nodeName is ignored because the scheduler chooses the pod's machine. To run the pod on specific \
         machines, use nodeSelector",
    )
}

/// Kubernetes reads a key without a value as an empty string. The manifest is stored that way.
fn fill_missing_values(manifest: &mut Value) {
    for path in ["/metadata/labels", "/metadata/annotations", "/spec/nodeSelector"] {
        let Some(Value::Object(map)) = manifest.pointer_mut(path) else { continue };
        map.values_mut().filter(|value| value.is_null()).for_each(|value| *value = "".into());
    }
}

fn annotations(field: &Field<'_>) -> BTreeMap<String, String> {
    let annotations = field.strings();
    for key in annotations.keys() {
        // Kubernetes allows upper case in the prefix of an annotation's key.
        if let Err(why) = kubernetes::qualified_name(&key.to_ascii_lowercase()) {
            field.refuse_value(key, &why);
        }
    }
    annotations
}

fn containers(spec: &Field<'_>) -> Vec<Container> {
    let (init, list) = (spec.get("initContainers"), spec.get("containers"));
    let count: usize = [&init, &list].iter().filter_map(|it| it.value.as_array()).map(Vec::len).sum();

    // Each container is compared with the earlier ones, so those beyond the limit are not read.
    let items = init.items().map(|item| (item, true)).chain(list.items().map(|item| (item, false)));
    let mut all = Vec::new();
    for (item, init) in items.take(POD_CONTAINERS_MAX) {
        all.extend(container(&item, init, &all));
    }
    if list.items().next().is_none() {
        list.refuse("Required value");
    }
    if count > POD_CONTAINERS_MAX {
        list.refuse(format!("Too many: {count}: must have at most {POD_CONTAINERS_MAX} containers"));
    }
    all
}

fn container(item: &Field<'_>, init: bool, earlier: &[Container]) -> Option<Container> {
    item.must_be("an object", Value::as_object)?;

    // All three fields are read before any `?`, so that each one's errors are recorded.
    let name = container_name(&item.get("name"), earlier);
    let image = image(&item.get("image"));
    let pull_policy = item.get("imagePullPolicy").one_of(&PULL_POLICIES);
    Some(Container { name: name?, image: image?, init, pull_policy })
}

fn container_name(field: &Field<'_>, earlier: &[Container]) -> Option<String> {
    let name = field.required()?;
    if let Err(why) = kubernetes::label(name) {
        field.refuse_value(name, &why);
        return None;
    }
    if earlier.iter().any(|container| container.name == name) {
        field.refuse(format!("Duplicate value: {}", quoted(name)));
        return None;
    }
    Some(name.to_owned())
}

fn image(field: &Field<'_>) -> Option<String> {
    let image = field.required()?;
    if image.trim() != image {
        field.refuse_value(image, "must not have leading or trailing whitespace");
        return None;
    }
    Some(image.to_owned())
}

fn pull_secrets(list: &Field<'_>) -> Vec<SecretName> {
    let mut names: Vec<_> = list.items().filter_map(|item| pull_secret(&item)).collect();
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    if names.len() > POD_PULL_SECRETS_MAX {
        list.refuse(format!("Too many: {}: must have at most {POD_PULL_SECRETS_MAX} secrets", names.len()));
    }
    names
}

fn pull_secret(item: &Field<'_>) -> Option<SecretName> {
    if let Value::String(name) = item.value {
        item.refuse(format!("Invalid value: must be an object, such as `- name: {name}`"));
        return None;
    }
    if item.must_be("an object", Value::as_object)?.keys().any(|key| key != "name") {
        item.refuse("Invalid value: only the field `name` is allowed");
    }
    // Kubernetes ignores an empty name, but it is always a mistake.
    let name = item.get("name");
    name.check(name.required()?.parse())
}

/// A value in the manifest. An accessor that finds an invalid value records an error and returns
/// nothing, so that validation continues.
struct Field<'a> {
    /// Null if the field is absent.
    value: &'a Value,
    path: String,
    errors: &'a RefCell<Vec<Invalid>>,
}

impl<'a> Field<'a> {
    fn get(&self, key: &str) -> Self {
        Self { value: &self.value[key], path: format!("{}.{key}", self.path), errors: self.errors }
    }

    fn element(&self, index: impl std::fmt::Display, value: &'a Value) -> Self {
        Self { value, path: format!("{}[{index}]", self.path), errors: self.errors }
    }

    fn refuse(&self, reason: impl Into<String>) {
        self.errors.borrow_mut().push(Invalid::new(&self.path, reason));
    }

    fn refuse_value(&self, value: &str, why: &str) {
        self.errors.borrow_mut().push(Invalid::value(&self.path, value, why));
    }

    fn check<T>(&self, result: Result<T, Invalid>) -> Option<T> {
        result.map_err(|invalid| self.refuse(invalid.reason)).ok()
    }

    fn must_be<T>(&self, kind: &str, cast: fn(&'a Value) -> Option<T>) -> Option<T> {
        cast(self.value).ok_or_else(|| self.refuse(format!("Invalid value: must be {kind}"))).ok()
    }

    fn optional<T>(&self, kind: &str, cast: fn(&'a Value) -> Option<T>) -> Option<T> {
        if self.value.is_null() { None } else { self.must_be(kind, cast) }
    }

    fn object(&self) -> Option<&'a Map<String, Value>> {
        self.optional("an object", Value::as_object)
    }

    fn items(&self) -> impl Iterator<Item = Self> {
        let items = self.optional("an array", Value::as_array).into_iter().flatten();
        items.enumerate().map(|(index, value)| self.element(index, value))
    }

    /// The empty string counts as absent.
    fn text(&self) -> Option<&'a str> {
        self.optional("a string", Value::as_str).filter(|text| !text.is_empty())
    }

    fn required(&self) -> Option<&'a str> {
        if self.value.is_null() || self.value == "" {
            self.refuse("Required value");
        }
        self.text()
    }

    fn strings(&self) -> BTreeMap<String, String> {
        let entry = |(key, value): (&String, _)| {
            let text = self.element(quoted(key), value).must_be("a string", Value::as_str)?;
            Some((key.clone(), text.to_owned()))
        };
        self.object().into_iter().flatten().filter_map(entry).collect()
    }

    fn labels(&self) -> Labels {
        self.check(Labels::from_map(self.strings())).unwrap_or_default()
    }

    fn constant(&self, expected: &str) {
        match self.value.as_str() {
            Some(text) if text == expected => {}
            Some(text) => self.unsupported(text, &[expected]),
            None => self.refuse(format!("Required value: must be {expected:?}")),
        }
    }

    /// The value that `choices` pairs with an optional text.
    fn one_of<T: Copy>(&self, choices: &[(&str, T)]) -> Option<T> {
        let text = self.text()?;
        if let Some((_, value)) = choices.iter().find(|(allowed, _)| *allowed == text) {
            return Some(*value);
        }

        let allowed: Vec<&str> = choices.iter().map(|(allowed, _)| *allowed).collect();
        self.unsupported(text, &allowed);
        None
    }

    fn unsupported(&self, text: &str, allowed: &[&str]) {
        let allowed: Vec<_> = allowed.iter().map(|value| quoted(value)).collect();
        self.refuse(format!("Unsupported value: {}: supported values: {}", quoted(text), allowed.join(", ")));
    }
}
