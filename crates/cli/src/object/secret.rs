//! Formats secrets for tables, `-o json|yaml|name` and `describe`. Does no I/O.

use base64::Engine;
use pi_client::secrets::Secret;
use pi_types::{PAYLOAD_KEY, SECRET_TYPE};
use serde_json::{Value, json};

use super::{Columns, Fields, Object};
use crate::output::{self, Table, age, timestamp};

/// Placeholder for a value that the region does not know.
const UNKNOWN: &str = "<unknown>";

/// Builds the object for a stored secret. It has `data` only if `payload` is given.
pub(crate) fn existing(secret: &Secret, payload: Option<&[u8]>) -> Object {
    let metadata = json!({
        "name": secret.name,
        "namespace": secret.namespace,
        "region": secret.region,
        "uid": secret.uid,
        "resourceVersion": secret.revision.to_string(),
        "generation": secret.generation,
        "creationTimestamp": timestamp(secret.create_time_ms),
        "expirationTimestamp": expiry_ms(secret).map(timestamp),
        "registries": secret.registries,
        "labels": secret.labels,
        "annotations": secret.annotations,
    });

    object(&secret.name, metadata, payload)
}

/// Builds a manifest for `kubectl apply`. Omits the server-set fields, which Kubernetes does not
/// know or rejects. Without a namespace, kubectl uses its own default.
pub(crate) fn for_kubernetes(secret: &Secret, namespace: Option<&str>, payload: Option<&[u8]>) -> Object {
    let metadata = json!({
        "name": secret.name,
        "namespace": namespace,
        "creationTimestamp": null,
        "labels": secret.labels,
        "annotations": secret.annotations,
    });
    object(&secret.name, metadata, payload)
}

/// Builds a `v1 Secret`. Leaves out empty fields of `metadata`, except `creationTimestamp: null`,
/// which kubectl 1.32 writes for an object that does not exist yet.
pub(crate) fn object(name: &str, mut metadata: Value, payload: Option<&[u8]>) -> Object {
    let empty = [json!(null), json!([]), json!({})];
    if let Some(fields) = metadata.as_object_mut() {
        fields.retain(|key, value| key == "creationTimestamp" || !empty.contains(value));
    }
    let mut value = json!({"kind": "Secret", "apiVersion": "v1", "metadata": metadata});
    if let Some(payload) = payload {
        value["data"][PAYLOAD_KEY] = base64::engine::general_purpose::STANDARD.encode(payload).into();
    }
    value["type"] = SECRET_TYPE.into();
    Object { reference: format!("secret/{name}"), value }
}

/// The earliest expiry time of the secret's credentials, if known.
pub(crate) fn expiry_ms(secret: &Secret) -> Option<i64> {
    (secret.expire_time_ms > 0).then_some(secret.expire_time_ms)
}

/// The table of secrets. Scripts rely on column positions, so add new columns at the end.
pub(crate) fn table<'a>(
    rows: impl IntoIterator<Item = &'a Secret>,
    show: Columns,
    now_ms: i64,
) -> Table<&'a Secret> {
    let registries = (show.registries || show.wide) && !show.labels;
    let expires = |secret| expiry_ms(secret).map_or(UNKNOWN.to_owned(), |end_ms| output::end(end_ms, now_ms));
    Table::new(rows)
        .column_if(show.region, "REGION", |secret| &secret.region)
        .column_if(show.namespace, "NAMESPACE", |secret| &secret.namespace)
        .column("NAME", |secret| &secret.name)
        .column("TYPE", |_| SECRET_TYPE)
        // DATA counts keys, as in Kubernetes. This type has one.
        .column("DATA", |_| 1)
        .column("AGE", |secret| age(now_ms - secret.create_time_ms))
        .column_if(show.wide, "SIZE", |secret| secret.payload_bytes)
        .column_if(show.wide, "GENERATION", |secret| secret.generation)
        .column_if(show.wide, "REVISION", |secret| secret.revision)
        .column_if(show.wide, "UPDATED", |secret| age(now_ms - secret.update_time_ms))
        .column_if(show.wide, "UID", |secret| &secret.uid)
        .column_if(registries, "REGISTRIES", |secret| registries_cell(&secret.registries))
        .column_if(registries || show.expires, "EXPIRES", expires)
        .column_if(show.labels, "LABELS", |secret| output::labels(&secret.labels))
}

/// The first registries, and how many more there are.
pub(crate) fn registries_cell(registries: &[String]) -> String {
    const SHOWN: usize = 3;
    match registries {
        [] => UNKNOWN.to_owned(),
        few if few.len() <= SHOWN => few.join(","),
        many => format!("{},+{}", many[..SHOWN].join(","), many.len() - SHOWN),
    }
}

/// The text of `pi describe secrets`, in kubectl's layout.
pub(crate) fn describe(secret: &Secret, show_region: bool, now_ms: i64) -> String {
    let mut fields = Fields { text: String::new(), width: 14 };
    fields.add("Name", [&secret.name]);
    fields.add("Namespace", [&secret.namespace]);
    if show_region {
        fields.add("Region", [&secret.region]);
    }

    fields.add("Labels", secret.labels.iter().map(|(key, value)| format!("{key}={value}")));
    fields.add("Annotations", secret.annotations.iter().map(|(key, value)| format!("{key}: {value}")));
    let unknown = vec![UNKNOWN.to_owned()];
    fields.add("Registries", if secret.registries.is_empty() { &unknown } else { &secret.registries });
    let expires = |end_ms| vec![format!("{} ({})", output::end(end_ms, now_ms), timestamp(end_ms))];
    fields.add("Expires", expiry_ms(secret).map_or(unknown, expires));
    let bytes = secret.payload_bytes;
    format!("{}\nType:  {SECRET_TYPE}\n\nData\n====\n{PAYLOAD_KEY}:  {bytes} bytes\n", fields.text)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn secret() -> Secret {
        Secret {
            region: "us-central1".to_owned(),
            namespace: "default".to_owned(),
            name: "my-secret".to_owned(),
            uid: "0190a5c2-0000-4000-8000-000000000001".to_owned(),
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
            revision: 17,
            generation: 2,
            create_time_ms: 1_764_000_000_000,
            update_time_ms: 1_764_000_060_000,
            payload_bytes: 94,
            registries: vec!["https://index.docker.io/v1/".to_owned()],
            expire_time_ms: 1_764_010_800_000,
            ..Secret::default()
        }
    }

    #[test]
    fn describe_has_kubectls_layout() {
        assert_eq!(
            describe(&secret(), false, 1_764_000_000_000),
            "Name:         my-secret\nNamespace:    default\nLabels:       <none>\nAnnotations:  <none>\n\
             Registries:   https://index.docker.io/v1/\nExpires:      in 3h (2025-11-24T19:00:00Z)\n\n\
             Type:  kubernetes.io/dockerconfigjson\n\nData\n====\n.dockerconfigjson:  94 bytes\n"
        );
        let mut labelled = secret();
        labelled.labels = BTreeMap::from([("a".into(), "1".into()), ("b".into(), "2".into())]);
        labelled.annotations = BTreeMap::from([("note".into(), "x y".into())]);
        (labelled.registries, labelled.expire_time_ms) = (Vec::new(), 0);
        let text = describe(&labelled, true, 0);
        assert!(text.contains("Registries:   <unknown>\nExpires:      <unknown>\n"), "{text}");
        assert!(text.contains("Region:       us-central1\nLabels:       a=1\n              b=2\n"), "{text}");
        assert!(text.contains("Annotations:  note: x y\n"), "{text}");
    }

    #[test]
    fn data_appears_only_with_the_payload() {
        let without = output::json(&existing(&secret(), None).value).unwrap();
        assert!(!without.contains("\"data\""), "{without}");
        let with = output::sorted_yaml(existing(&secret(), Some(b"{}")).value).unwrap();
        assert!(with.contains("data:\n  .dockerconfigjson: e30=\n"), "{with}");
    }

    #[test]
    fn a_stored_secret_includes_server_set_fields() {
        assert_eq!(
            output::sorted_yaml(existing(&secret(), None).value).unwrap(),
            "apiVersion: v1\nkind: Secret\nmetadata:\n  creationTimestamp: \"2025-11-24T16:00:00Z\"\n  \
             expirationTimestamp: \"2025-11-24T19:00:00Z\"\n  generation: 2\n  name: my-secret\n  namespace: default\n  \
             region: us-central1\n  registries:\n  - https://index.docker.io/v1/\n  resourceVersion: \"17\"\n  \
             uid: 0190a5c2-0000-4000-8000-000000000001\ntype: kubernetes.io/dockerconfigjson\n"
        );
    }

    #[test]
    fn a_kubernetes_manifest_omits_server_set_fields() {
        let manifest =
            |namespace| output::sorted_yaml(for_kubernetes(&secret(), namespace, Some(b"{}")).value).unwrap();
        assert_eq!(
            manifest(Some("prod")),
            "apiVersion: v1\ndata:\n  .dockerconfigjson: e30=\nkind: Secret\nmetadata:\n  creationTimestamp: null\n  \
             name: my-secret\n  namespace: prod\ntype: kubernetes.io/dockerconfigjson\n"
        );
        assert!(!manifest(None).contains("namespace"));
    }

    #[test]
    fn optional_columns_are_added_on_request() {
        let now = 1_764_000_065_000;
        let plain = table(&[secret()], Columns::default(), now).render();
        assert!(plain.ends_with("my-secret   kubernetes.io/dockerconfigjson   1      65s\n"), "{plain}");
        let own = Columns { registries: true, ..Columns::default() };
        let with_registries = table(&[secret()], own, now).render();
        assert!(
            with_registries
                .starts_with("NAME        TYPE                             DATA   AGE   REGISTRIES  ")
        );
        assert!(
            with_registries.ends_with(" 65s   https://index.docker.io/v1/   in 2h\n"),
            "{with_registries}"
        );
        let labelled = table(&[secret()], Columns { labels: true, ..own }, now).render();
        assert!(
            labelled.ends_with("my-secret   kubernetes.io/dockerconfigjson   1      65s   <none>\n"),
            "{labelled}"
        );
        let names = ["a", "b", "c", "d", "e"].map(str::to_owned);
        assert_eq!(
            (registries_cell(&names).as_str(), registries_cell(&[]).as_str()),
            ("a,b,c,+2", "<unknown>")
        );
        let all = Columns { region: true, namespace: true, wide: true, ..Columns::default() };
        let wide = table(&[secret()], all, now).render();
        assert!(wide.starts_with("REGION        NAMESPACE   NAME        TYPE"), "{wide}");
        assert!(wide.contains("94     2            17         5s        0190a5c2"), "{wide}");
    }
}
