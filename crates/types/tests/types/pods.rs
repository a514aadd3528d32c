//! Tests the validation of pod manifests, and the size limits of a status.

use pi_types::Invalid;
use pi_types::limits::*;
use pi_types::pod::{
    Condition, ConditionStatus, ContainerStatus, Event, EventKind, Manifest, PullPolicy, Status,
};
use serde_json::{Value, json};

fn parse(value: &Value) -> Result<Manifest, Vec<Invalid>> {
    Manifest::parse(value.to_string().as_bytes())
}

fn refused(value: &Value) -> String {
    let invalid = parse(value).expect_err("it is refused");
    invalid.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// The specification's own example, as JSON.
fn example() -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "foo", "namespace": "awesomeapps"},
        "spec": {
            "containers": [{"name": "foo", "image": "janedoe/awesomeapp:v1"}],
            "imagePullSecrets": [{"name": "myregistrykey"}]
        }
    })
}

fn with(path: &str, value: Value) -> Value {
    let mut manifest = example();
    let (parent, key) = path.rsplit_once('/').unwrap();
    manifest.pointer_mut(parent).unwrap()[key] = value;
    manifest
}

#[test]
fn the_specifications_example_is_a_pod() {
    let pod = parse(&example()).unwrap();
    assert_eq!(pod.name().as_str(), "foo");
    assert_eq!(pod.namespace().unwrap().as_str(), "awesomeapps");
    assert_eq!(pod.pull_secrets()[0].as_str(), "myregistrykey");
    let [container] = pod.containers() else { panic!("one container") };
    assert_eq!((container.name.as_str(), container.image.as_str()), ("foo", "janedoe/awesomeapp:v1"));
    assert!(pod.labels().is_empty() && pod.node_selector().is_empty());
    assert_eq!(pod.json(), example().to_string());
}

#[test]
fn unknown_fields_are_kept_and_server_fields_removed() {
    let mut manifest = example();
    manifest["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    manifest["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": 2, "x": 1.5}});
    manifest["x-mine"] = json!({"deep": [null, true]});
    let wanted = manifest.to_string();
    manifest["status"] = json!({"phase": "Running"});
    manifest["metadata"]["uid"] = json!("u");
    manifest["metadata"]["resourceVersion"] = json!("7");
    manifest["metadata"]["creationTimestamp"] = json!(null);
    assert_eq!(parse(&manifest).unwrap().json(), wanted);
}

#[test]
fn errors_use_kubernetes_wording() {
    let cases = [
        (with("/apiVersion", json!("v2")), "apiVersion: Unsupported value: \"v2\": supported values: \"v1\""),
        (with("/kind", json!("Job")), "kind: Unsupported value: \"Job\": supported values: \"Pod\""),
        (with("/metadata/name", json!("")), "metadata.name: Required value"),
        (with("/metadata/name", json!(7)), "metadata.name: Invalid value: must be a string"),
        (with("/spec/containers", json!([])), "spec.containers: Required value"),
        (with("/spec/containers", json!([{"name": "a"}])), "spec.containers[0].image: Required value"),
        (with("/spec/containers", json!([{"image": "a"}])), "spec.containers[0].name: Required value"),
        (
            with("/spec/containers", json!([{"name": "a", "image": " x"}])),
            "spec.containers[0].image: Invalid value: \" x\": must not have leading or trailing whitespace",
        ),
        (
            with("/spec/containers", json!([{"name": "a", "image": "x"}, {"name": "a", "image": "y"}])),
            "spec.containers[1].name: Duplicate value: \"a\"",
        ),
        (
            with("/spec/containers", json!([{"name": "a", "image": "x", "imagePullPolicy": "Often"}])),
            "spec.containers[0].imagePullPolicy: Unsupported value: \"Often\": supported values: \"Always\", \
             \"IfNotPresent\", \"Never\"",
        ),
        (
            with("/spec/initContainers", json!([{"name": "foo", "image": "x"}])),
            "spec.containers[0].name: Duplicate value: \"foo\"",
        ),
        (
            with("/spec/imagePullSecrets", json!([{"name": ""}])),
            "spec.imagePullSecrets[0].name: Required value",
        ),
        (
            with("/spec/imagePullSecrets", json!([{"name": "a", "key": "b"}])),
            "spec.imagePullSecrets[0]: Invalid value: only the field `name` is allowed",
        ),
        (
            with("/spec/restartPolicy", json!("Maybe")),
            "spec.restartPolicy: Unsupported value: \"Maybe\": supported values: \"Always\", \"OnFailure\", \"Never\"",
        ),
        (
            with("/spec/nodeSelector", json!({"a": 1})),
            "spec.nodeSelector[\"a\"]: Invalid value: must be a string",
        ),
        (with("/spec", json!(null)), "spec: Required value\nspec.containers: Required value"),
    ];
    for (manifest, text) in cases {
        assert_eq!(refused(&manifest), text, "{manifest}");
    }
    for (path, value, part) in [
        (
            "/metadata/name",
            json!("Foo_1"),
            "metadata.name: Invalid value: \"Foo_1\": a lowercase RFC 1123 subdomain",
        ),
        (
            "/metadata/namespace",
            json!("a.b"),
            "metadata.namespace: Invalid value: \"a.b\": a lowercase RFC 1123 label",
        ),
        (
            "/metadata/labels",
            json!({"a": "b c"}),
            "metadata.labels: Invalid value: \"b c\": a valid label must",
        ),
        (
            "/metadata/annotations",
            json!({"a b": "c"}),
            "metadata.annotations: Invalid value: \"a b\": name part",
        ),
        ("/spec/containers", json!([{"name": "A", "image": "x"}]), "a lowercase RFC 1123 label must"),
        (
            "/spec/imagePullSecrets",
            json!([{"name": "_"}]),
            "spec.imagePullSecrets[0].name: Invalid value: \"_\"",
        ),
    ] {
        assert!(refused(&with(path, value)).contains(part), "{path}: {part}");
    }
}

#[test]
fn all_broken_rules_are_reported_together() {
    let mut manifest = with("/metadata/name", json!("Foo"));
    manifest["spec"]["containers"][0]["image"] = json!("");
    manifest["spec"]["imagePullSecrets"] = json!("x");
    assert_eq!(refused(&manifest).lines().count(), 3);
}

#[test]
fn pull_secrets_are_deduplicated() {
    let manifest = with("/spec/imagePullSecrets", json!([{"name": "b"}, {"name": "a"}, {"name": "b"}]));
    let names: Vec<String> =
        parse(&manifest).unwrap().pull_secrets().iter().map(ToString::to_string).collect();
    assert_eq!(names, ["b", "a"]);
}

#[test]
fn a_manifest_of_exactly_the_limit_fits_and_one_byte_more_does_not() {
    let padded = |bytes: usize| {
        let bare = with("/metadata/annotations", json!({"a": ""})).to_string().len();
        let manifest = with("/metadata/annotations", json!({"a": "x".repeat(bytes - bare)}));
        assert_eq!(manifest.to_string().len(), bytes);
        parse(&manifest)
    };
    assert!(padded(POD_MANIFEST_BYTES_MAX).is_ok());
    let invalid = padded(POD_MANIFEST_BYTES_MAX + 1).unwrap_err();
    assert_eq!(
        invalid[0].to_string(),
        "manifest: Too long: must have at most 131072 bytes of JSON, has 131073"
    );
    let many = |count: usize| {
        let items: Vec<Value> =
            (0..count).map(|at| json!({"name": format!("c{at}"), "image": "x"})).collect();
        parse(&with("/spec/containers", Value::Array(items)))
    };
    assert!(many(POD_CONTAINERS_MAX).is_ok());
    assert!(
        many(POD_CONTAINERS_MAX + 1).unwrap_err()[0].to_string().contains("must have at most 32 containers")
    );
}

#[test]
fn a_manifest_keeps_every_kind_of_json_value() {
    let manifest =
        with("/spec/volumes", json!([null, true, -1, u64::MAX, 0.5, "é\n", [], {}, {"b": [1], "a": 2}]));
    assert_eq!(parse(&manifest).unwrap().json(), manifest.to_string());
}

#[test]
fn a_manifest_must_be_a_json_object() {
    for text in ["", "{", "[]", "7", "null", "\"Pod\"", "{\"metadata\":[]}", "\u{1F980}"] {
        assert!(Manifest::parse(text.as_bytes()).is_err(), "{text}");
    }
    let deep = format!("{}{}", "[".repeat(10_000), "]".repeat(10_000));
    assert!(Manifest::parse(deep.as_bytes()).is_err());
}

fn condition(kind: &str, status: ConditionStatus, transition_ms: i64) -> Condition {
    let (reason, message) = ("R".to_owned(), "why".to_owned());
    Condition { kind: kind.to_owned(), status, reason, message, transition_ms }
}

#[test]
fn a_conditions_time_moves_only_with_its_status() {
    let mut status = Status::default();
    status.set_condition(condition("A", ConditionStatus::False, 5));
    status.set_condition(condition("A", ConditionStatus::False, 9));
    assert_eq!(status.condition("A").unwrap().transition_ms, 5);
    status.set_condition(condition("A", ConditionStatus::True, 11));
    assert_eq!(status.conditions, [condition("A", ConditionStatus::True, 11)]);
}

#[test]
fn status_and_event_limits_are_enforced() {
    let mut status = Status::default();
    assert!(status.check().is_ok());
    status.conditions = vec![condition("A", ConditionStatus::True, 0); 2];
    assert!(status.check().unwrap_err().to_string().contains("Duplicate"));
    status.conditions =
        (0..=POD_CONDITIONS_MAX).map(|at| condition(&at.to_string(), ConditionStatus::True, 0)).collect();
    assert!(status.check().is_err());
    status.conditions.clear();
    status.message = "x".repeat(POD_STATUS_BYTES_MAX);
    assert!(status.check().is_ok());
    status.containers.push(ContainerStatus {
        name: "a".to_owned(),
        image_id: String::new(),
        reason: String::new(),
        message: String::new(),
    });
    assert!(status.check().unwrap_err().to_string().contains("16385 bytes of text"));
    let long = Status { reason: "x".repeat(POD_REASON_BYTES_MAX + 1), ..Status::default() };
    assert!(long.check().is_err());
    let event = Event {
        kind: EventKind::Normal,
        reason: "R".to_owned(),
        message: "x".repeat(POD_EVENT_MESSAGE_BYTES_MAX),
        source: "kubelet".to_owned(),
        first_ms: 0,
        last_ms: 0,
        count: 1,
    };
    assert!(event.check().is_ok());
    assert!(Event { message: event.message.clone() + "x", ..event }.check().is_err());
}

#[test]
fn unknown_fields_are_named_with_the_field_that_was_meant() {
    let warned = |manifest: &Value| parse(manifest).unwrap().warnings().join("\n");
    let secrets = json!([{"name": "regcred"}]);
    for (path, expected) in [
        ("/spec/imagePullSecret", r#"unknown field "spec.imagePullSecret": did you mean imagePullSecrets?"#),
        (
            "/spec/imagepullsecrets",
            r#"unknown field "spec.imagepullsecrets": did you mean imagePullSecrets?"#,
        ),
        ("/imagePullSecrets", r#"unknown field "imagePullSecrets": imagePullSecrets belongs in spec"#),
        (
            "/spec/containers/0/imagePullSecrets",
            r#"unknown field "spec.containers[0].imagePullSecrets": imagePullSecrets belongs in spec"#,
        ),
        ("/metadata/label", r#"unknown field "metadata.label": did you mean labels?"#),
        ("/spec/containers/0/imagePullPolice", "did you mean imagePullPolicy?"),
        ("/spec/colour", r#"unknown field "spec.colour": it is ignored"#),
    ] {
        let found = warned(&with(path, secrets.clone()));
        assert!(found.contains(expected), "{path}: {found}");
    }
    assert_eq!(warned(&example()), "");
}

#[test]
fn only_the_first_unknown_fields_and_containers_are_examined() {
    let mut manifest = example();
    (0..5_000).for_each(|number| manifest["spec"][format!("field{number}")] = json!(0));
    let pod = parse(&manifest).unwrap();
    assert_eq!(pod.warnings()[10..], ["the manifest has 5000 unknown fields; only the first 10 are named"]);

    let errors = parse(&with("/spec/containers", json!(vec![0; 5_000]))).unwrap_err();
    assert_eq!(errors.len(), POD_CONTAINERS_MAX + 1);
    assert!(errors[POD_CONTAINERS_MAX].reason.starts_with("Too many: 5000"), "{errors:?}");
}

#[test]
fn the_machine_and_the_owners_of_an_exported_pod_are_left_out() {
    let mut manifest = example();
    let wanted = manifest.to_string();
    manifest["spec"]["nodeName"] = json!("m1");
    manifest["metadata"]["ownerReferences"] = json!([{"kind": "ReplicaSet", "name": "foo"}]);
    let pod = parse(&manifest).unwrap();
    assert_eq!(pod.json(), wanted);
    assert!(pod.warnings()[0].starts_with("spec.nodeName is ignored"), "{:?}", pod.warnings());
    manifest["status"] = json!({"phase": "Running"});
    assert!(parse(&manifest).unwrap().warnings().is_empty(), "a server wrote it");
}

#[test]
fn an_image_named_latest_is_pulled_each_time_whatever_its_digest() {
    let digest = format!("sha256:{}", "0".repeat(64));
    for (image, expected) in [
        ("r.io/x".to_owned(), PullPolicy::Always),
        ("r.io:5000/x".to_owned(), PullPolicy::Always),
        ("r.io/x:latest".to_owned(), PullPolicy::Always),
        (format!("r.io/x:latest@{digest}"), PullPolicy::Always),
        (format!("r.io/x@{digest}"), PullPolicy::IfNotPresent),
        (format!("r.io/x:v1@{digest}"), PullPolicy::IfNotPresent),
        ("r.io/x:v1".to_owned(), PullPolicy::IfNotPresent),
    ] {
        let pod = parse(&with("/spec/containers/0/image", json!(image))).unwrap();
        assert_eq!(pod.containers()[0].pull_policy(), expected, "{image}");
    }
}

#[test]
fn a_manifest_shows_its_labels_annotations_and_node_selector() {
    let mut manifest = with("/spec/nodeSelector", json!({"zone": "a"}));
    manifest["metadata"]["labels"] = json!({"app": "web"});
    manifest["metadata"]["annotations"] = json!({"Example.com/note": "any text"});

    let pod = parse(&manifest).unwrap();
    assert_eq!((pod.labels().get("app"), pod.node_selector().get("zone")), (Some("web"), Some("a")));
    assert_eq!(Vec::from_iter(pod.annotations()), [(&"Example.com/note".into(), &"any text".into())]);
}

#[test]
fn a_manifest_may_have_exactly_the_limits_of_containers_and_pull_secrets() {
    for (path, limit) in
        [("/spec/containers", POD_CONTAINERS_MAX), ("/spec/imagePullSecrets", POD_PULL_SECRETS_MAX)]
    {
        let item = |at| match path {
            "/spec/containers" => json!({"name": format!("n{at}"), "image": "a"}),
            _ => json!({"name": format!("n{at}")}),
        };
        assert!(parse(&with(path, (0..limit).map(item).collect())).is_ok(), "{path}");
        assert!(refused(&with(path, (0..=limit).map(item).collect())).contains("Too many: 33"), "{path}");
    }
}

#[test]
fn a_status_may_have_exactly_each_limit() {
    let condition = |at: usize| Condition {
        kind: at.to_string(),
        status: ConditionStatus::True,
        reason: String::new(),
        message: String::new(),
        transition_ms: 0,
    };
    let conditions = |count| Status { conditions: (0..count).map(condition).collect(), ..Status::default() };
    let message = |bytes| Status { message: "x".repeat(bytes), ..Status::default() };

    assert!(conditions(POD_CONDITIONS_MAX).check().is_ok() && message(POD_STATUS_BYTES_MAX).check().is_ok());
    assert_eq!(conditions(POD_CONDITIONS_MAX + 1).check().unwrap_err().field, "status.conditions");
    assert_eq!(message(POD_STATUS_BYTES_MAX + 1).check().unwrap_err().field, "status");
}

#[test]
fn phases_conditions_and_events_have_kubernetes_names() {
    use pi_types::pod::Phase::{Failed, Pending, Running, Succeeded, Unknown};

    let phases = [Pending, Running, Succeeded, Failed, Unknown].map(|phase| phase.as_str());
    assert_eq!(phases, ["Pending", "Running", "Succeeded", "Failed", "Unknown"]);
    let statuses = [ConditionStatus::True, ConditionStatus::False, ConditionStatus::Unknown];
    assert_eq!(statuses.map(ConditionStatus::as_str), ["True", "False", "Unknown"]);
    assert_eq!([EventKind::Normal, EventKind::Warning].map(EventKind::as_str), ["Normal", "Warning"]);
}

#[test]
fn a_short_field_is_suggested_only_after_fewer_edits() {
    for (key, advice) in [
        ("imagePullSecre", "did you mean imagePullSecrets?"),
        ("imagePullSecr", "it is ignored"),
        ("volume", "did you mean volumes?"),
        ("volum", "it is ignored"),
        ("vxlxmes", "it is ignored"),
        ("ox", "it is ignored"),
    ] {
        let pod = parse(&with(&format!("/spec/{key}"), json!([]))).unwrap();
        assert_eq!(pod.warnings(), [format!("unknown field \"spec.{key}\": {advice}")]);
    }
}

#[test]
fn ten_unknown_fields_are_all_named() {
    let mut manifest = example();
    (0..10).for_each(|at| manifest[format!("unknown-{at}")] = json!(1));
    let pod = parse(&manifest).unwrap();
    assert_eq!(pod.warnings().len(), 10);
    assert!(pod.warnings().iter().all(|warning| warning.starts_with("unknown field")));
}

#[test]
fn a_generated_name_is_refused_only_without_a_name() {
    assert!(parse(&with("/metadata/generateName", json!("foo-"))).is_ok());
    assert!(refused(&with("/metadata", json!({"generateName": "foo-"}))).contains("is not supported"));
    assert_eq!(refused(&with("/metadata", json!({}))), "metadata.name: Required value");
}

#[test]
fn a_spec_of_another_type_is_not_also_reported_as_missing() {
    let mut manifest = example();
    for (spec, expected) in
        [(json!(7), "spec: Invalid value: must be an object"), (json!(null), "spec: Required value")]
    {
        manifest["spec"] = spec;
        assert_eq!(refused(&manifest), format!("{expected}\nspec.containers: Required value"));
    }
}
