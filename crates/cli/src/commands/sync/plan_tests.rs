//! Tests of the patches that `pi sync` computes.

use k8s_openapi::api::core::v1::LocalObjectReference;

use super::*;

fn source() -> Source {
    Source { region: "us-central1".to_owned(), namespace: "prod".to_owned() }
}

fn map(entries: &[(&str, &str)]) -> Map {
    entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn original() -> PiSecret {
    PiSecret {
        region: "us-central1".to_owned(),
        namespace: "prod".to_owned(),
        name: "regcred".to_owned(),
        uid: "u1".to_owned(),
        labels: map(&[("team", "web")]),
        annotations: map(&[("note", "x")]),
        revision: 17,
        generation: 2,
        ..PiSecret::default()
    }
}

fn copy() -> ObjectMeta {
    ObjectMeta { resource_version: Some("5".to_owned()), ..source().copy(&original(), b"{}").metadata }
}

#[test]
fn a_fresh_copy_has_source_labels_and_needs_no_change() {
    assert_eq!(Source::of(&copy()), Some(source()));
    assert_eq!(Source::of(&ObjectMeta::default()), None);
    assert_eq!(source().change(&original(), &copy(), false), None);
}

#[test]
fn the_payload_is_fetched_only_if_it_changed() {
    let relabelled = PiSecret { revision: 18, labels: map(&[("tier", "1")]), ..original() };
    let change = source().change(&relabelled, &copy(), false).unwrap();
    assert!(!change.needs_payload);
    assert_eq!(
        change.patch(None),
        json!({"metadata": {
            "resourceVersion": "5",
            "labels": {"team": null, "tier": "1"},
            "annotations": {"secrets.pi/revision": "18"},
        }})
    );
    for other in [
        PiSecret { revision: 18, generation: 3, ..original() },
        PiSecret { revision: 18, uid: "u2".to_owned(), ..original() },
        // The region was restored from a backup.
        PiSecret { revision: 18 + (1 << 32), ..original() },
    ] {
        let change = source().change(&other, &copy(), false).unwrap();
        assert!(change.needs_payload, "{other:?}");
        assert_eq!(change.patch(Some(b"{}"))["data"], json!({".dockerconfigjson": "e30="}));
    }
}

#[test]
fn a_modified_copy_is_rewritten_and_keeps_foreign_labels() {
    let mut touched = copy();
    touched.labels.get_or_insert_default().insert("theirs".to_owned(), "1".to_owned());
    touched.annotations.get_or_insert_default().remove("note");
    let change = source().change(&original(), &touched, true).unwrap();
    assert!(change.needs_payload);
    let patch = change.patch(None);
    assert_eq!(patch["metadata"]["labels"], json!({}));
    assert_eq!(patch["metadata"]["annotations"], json!({"note": "x"}));
}

fn account(listed: &[&str], added: Option<&str>) -> ServiceAccount {
    let mut account = ServiceAccount::default();
    account.metadata.annotations =
        added.map(|it| map(&[("other", "1"), ("us-central1.secrets.pi/prod", it)]));
    let reference = |name: &&str| LocalObjectReference { name: (*name).to_owned() };
    account.image_pull_secrets = Some(listed.iter().map(reference).collect());
    account
}

/// Returns `imagePullSecrets` and the sync's annotation from the patch, if there is a patch.
fn changed(account: &ServiceAccount, names: &[&str]) -> Option<(Value, Value)> {
    let names = names.iter().map(|it| (*it).to_owned()).collect();
    let mut change = source().account_change(account, &names)?;
    let names: Value =
        change["imagePullSecrets"].as_array().unwrap().iter().map(|it| it["name"].clone()).collect();
    Some((names, change["metadata"]["annotations"]["us-central1.secrets.pi/prod"].take()))
}

#[test]
fn a_service_account_loses_only_names_that_the_sync_added() {
    let first = changed(&account(&["theirs"], None), &["a", "b"]);
    assert_eq!(first, Some((json!(["theirs", "a", "b"]), json!("a,b"))));
    let present = account(&["theirs", "a", "b"], Some("a,b"));
    assert_eq!(changed(&present, &["a", "b"]), None);
    assert_eq!(changed(&present, &["b"]), Some((json!(["theirs", "b"]), json!("b"))));
    assert_eq!(changed(&present, &[]), Some((json!(["theirs"]), Value::Null)));
    // An entry that the sync did not add is never removed.
    assert_eq!(changed(&account(&["a"], None), &["a"]), None);
    assert_eq!(changed(&account(&["a"], None), &[]), None);
    // An entry that another client removed is restored.
    assert_eq!(changed(&account(&[], Some("a")), &["a"]), Some((json!(["a"]), json!("a"))));
}
