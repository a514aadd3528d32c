//! Tests of manifest parsing: valid input, error messages and compatibility with kubectl.

use std::ops::ControlFlow;

use serde::de::DeserializeSeed as _;
use zeroize::Zeroizing;

use super::*;

const PAYLOAD: &str = r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"}}}"#;
const BASE64: &str = "eyJhdXRocyI6eyJxdWF5LmlvIjp7ImF1dGgiOiJZbTlpT25CMyJ9fX0=";

fn documents(text: &str) -> Result<Vec<Document>, String> {
    match parse(&ManifestFile { name: "f.yaml".to_owned(), text: Zeroizing::new(text.to_owned()) })? {
        Manifests::Objects(documents) => Ok(documents),
        Manifests::Access(_) => panic!("expected secrets or pods"),
    }
}

/// The documents of a text, whatever they define.
fn nodes(text: &str) -> Result<Vec<Node>, String> {
    let file = ManifestFile { name: "f".to_owned(), text: Zeroizing::new(text.to_owned()) };
    let mut nodes = Vec::new();
    file.read_documents(&mut Vec::new(), &mut |node, _| {
        nodes.push(node);
        ControlFlow::Continue(())
    })?;
    Ok(nodes)
}

fn read(text: &str) -> Result<Vec<NewSecret>, String> {
    let secret = |document: Document| match document.content {
        Content::Secret(secret) => secret,
        Content::Pod(_) => panic!("{}: expected a secret", document.header.place),
    };
    Ok(documents(text)?.into_iter().map(secret).collect())
}

/// The pod is the unmodified example from the specification.
#[test]
fn a_pod_manifest_is_preserved() {
    let text = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: foo\n  namespace: awesomeapps\nspec:\n  containers:\n    - \
                name: foo\n      image: janedoe/awesomeapp:v1\n  imagePullSecrets:\n    - name: myregistrykey\n";
    let both = format!("{}---\n{text}", good("a"));
    let mut found = documents(&both).unwrap_or_else(|reason| panic!("{reason}"));
    let Some(Document { header, content: Content::Pod(pod), .. }) = found.pop() else {
        panic!("expected a pod")
    };
    assert_eq!(header.place, "f.yaml: document 2");
    assert_eq!(pod.pull_secrets()[0].as_str(), "myregistrykey");
    assert_eq!(
        pod.json(),
        r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"foo","namespace":"awesomeapps"},"spec":{"containers":[{"name":"foo","image":"janedoe/awesomeapp:v1"}],"imagePullSecrets":[{"name":"myregistrykey"}]}}"#
    );
}

#[test]
fn a_pod_keeps_scalar_types_and_drops_last_applied() {
    let text = format!(
        "apiVersion: v1\nkind: Pod\nmetadata:\n  name: a\n  annotations:\n    {LAST_APPLIED}: x\nspec:\n  hostNetwork: \
         true\n  priority: -3\n  x: 1.5\n  containers: [{{name: a, image: i, ports: [{{containerPort: 80}}]}}]\n"
    );
    let found = documents(&text).unwrap_or_else(|reason| panic!("{reason}"));
    let [Document { content: Content::Pod(pod), .. }] = found.as_slice() else { panic!("expected a pod") };
    let json = pod.json();
    assert!(json.contains(r#""hostNetwork":true,"priority":-3,"x":1.5"#), "{json}");
    assert!(json.contains(r#""containerPort":80"#) && !json.contains("last-applied"), "{json}");
}

/// Values and how kubectl 1.33.1 parses them, recorded by passing `x: VALUE` in a manifest to
/// `kubectl label --local -o json -f -`. `-` marks a value that kubectl rejects.
const KUBECTL: &str = include_str!("kubectl.tsv");

#[test]
fn values_are_read_as_kubectl_reads_them() {
    let mut rows = 0;
    for row in KUBECTL.lines() {
        let (text, expected) = row.rsplit_once('\t').unwrap();
        let read = nodes(&format!("x: {text}\n")).map(|it| it[0].get("x").unwrap().to_json());
        match (read, expected) {
            (Err(_), "-") => {}
            (Ok(value), _) => {
                let expected: serde_json::Value = serde_json::from_str(expected).expect(row);
                // kubectl writes 2^63 without an exponent.
                let same = value == expected || (value.is_f64() && value.as_f64() == expected.as_f64());
                assert!(same, "{row}: read as {value}");
            }
            (Err(reason), _) => panic!("{row}: {reason}"),
        }
        rows += 1;
    }
    assert!(rows > 150, "{rows}");
}

/// The examples of `docs/reference/files.md`, such as "`0400` is 256".
#[test]
fn the_documented_scalar_examples_are_correct() {
    let page = include_str!("../../../../docs/reference/files.md");
    let row = page.lines().find(|line| line.starts_with("| Values without quotes")).unwrap();
    let examples: Vec<_> = row.rsplit('|').nth(1).unwrap().split(", ").collect();
    for example in &examples {
        let (text, meaning) = example.trim().trim_start_matches('`').split_once("` is ").unwrap();
        let read = scalar::value(text).map(|it| it.to_json()).unwrap();
        assert_eq!(if read.is_string() { "text".to_owned() } else { read.to_string() }, meaning, "{example}");
    }
    assert_eq!(examples.len(), 4);
}

/// Covers keys, merge keys and document separators. Checked against kubectl 1.33.1.
#[test]
fn documents_are_read_as_kubectl_reads_them() {
    let json = |text: &str| {
        let documents = nodes(text).unwrap_or_else(|reason| panic!("{text}: {reason}"));
        documents.iter().map(|it| String::from_utf8(it.to_bytes().to_vec()).unwrap()).collect::<Vec<_>>()
    };
    for (text, expected) in [
        (
            "{yes: 1, 0400: 2, 1.10: 3, 1e3: 4, 2001-01-01: 5, 1234567.0: 6, 0.00001: 7}",
            &[r#"{"true":1,"256":2,"1.1":3,"1000":4,"2001-01-01":5,"1.234567e+06":6,"1e-05":7}"#][..],
        ),
        ("{a: &a {p: 1}, b: {p: 2, <<: *a}}", &[r#"{"a":{"p":1},"b":{"p":1}}"#]),
        ("{a: &a {p: 1}, b: {!!merge <<: *a}}", &[r#"{"a":{"p":1},"b":{"p":1}}"#]),
        ("{a: &a {p: 1}, b: {! <<: *a}}", &[r#"{"a":{"p":1},"b":{"p":1}}"#]),
        ("{a: &a {p: 1}, b: {'<<': *a}}", &[r#"{"a":{"p":1},"b":{"<<":{"p":1}}}"#]),
        ("{\"a\": 1}\n---\n{\"b\": 2}\n", &[r#"{"a":1}"#, r#"{"b":2}"#]),
        ("{a: &a {p: 1}, b: {<<: *a, p: 2}}", &[r#"{"a":{"p":1},"b":{"p":2}}"#]),
        ("{a: &a {p: 1}, b: {<<: [*a, {p: 3, q: 4}]}}", &[r#"{"a":{"p":1},"b":{"p":1,"q":4}}"#]),
        (
            "a: 1\n---\t \nb: 2\n--- # c\nc: 3\n---#c\nd: 4\n",
            &[r#"{"a":1}"#, r#"{"b":2}"#, r#"{"c":3}"#, r#"{"d":4}"#],
        ),
        ("a: 1\n...\n---\nb: 2\n", &[r#"{"a":1}"#, r#"{"b":2}"#]),
        ("a: 1\r\n---\r\nb: 2\r\n", &[r#"{"a":1}"#, r#"{"b":2}"#]),
        ("a:\t1\nb: 2\t# c\n", &[r#"{"a":1,"b":2}"#]),
        ("a: |\n  b\n  c", &[r#"{"a":"b\nc\n"}"#]),
        (r#"{"a": 1.0, "b": 1e3, "c": 1.5}"#, &[r#"{"a":1,"b":1000,"c":1.5}"#]),
        // kubectl rejects these inputs, or drops the later documents.
        ("%YAML 1.1\n---\na: 1\n", &[r#"{"a":1}"#]),
        ("a: 1\n...\nb: 2\n", &[r#"{"a":1}"#, r#"{"b":2}"#]),
        ("a: 1\n\u{feff}---\nb: 2\n", &[r#"{"a":1}"#, r#"{"b":2}"#]),
        ("a: 1\r---\rb: 2\r", &[r#"{"a":1}"#, r#"{"b":2}"#]),
    ] {
        assert_eq!(json(text), expected, "{text}");
    }
}

#[test]
fn syntax_that_only_kubectl_accepts_gets_its_cause() {
    for (text, cause) in [
        ("a: [tar, -xf, -]", "put a single - in quotes"),
        ("{a: [-, tar]}", "put a single - in quotes"),
        ("a: 'b'# c", "put a space before the comment's #"),
        ("a: [b]# c", "put a space before the comment's #"),
        ("a: |# c\n  b", "put a space before the comment's #"),
        (r#"a: "b\'c""#, r"write \' as ', and a backslash as \\"),
        ("a: &n b\n*n: c", "put a space between the alias and the colon"),
    ] {
        assert!(refusal(text).ends_with(cause), "{text}: {}", refusal(text));
    }
}

#[test]
fn each_value_counts_toward_the_limit_of_its_file() {
    let nearly_spent = || {
        let mut budget = budget::Budget::default();
        (0..5_000_000 - 4).for_each(|_| budget.count_value().unwrap());
        budget
    };
    for (text, fits) in [(r#"{"a": [1, "b"]}"#, true), (r#"{"a": [1, "b", null]}"#, false)] {
        let mut parser = serde_json::Deserializer::from_str(text);
        assert_eq!(json::Counted(&mut nearly_spent()).deserialize(&mut parser).is_ok(), fits, "{text}");
        assert_eq!(yaml::read(text, &mut nearly_spent()).is_ok(), fits, "{text}");
    }
}

#[test]
fn a_wrong_file_is_read_only_as_far_as_its_errors_are_shown() {
    for document in ["{\"a\": 1}\n", "a: 1\n---\n"] {
        let reason = refusal(&(document.repeat(101) + r#"{"a": 1, "a": 2}"#));
        assert!(
            reason.ends_with("100: kind: Required value\nonly the first 100 errors are shown"),
            "{reason}"
        );
    }
}

#[test]
fn an_error_repeats_no_large_value() {
    let reason = refusal(&format!("kind: {}", "x".repeat(1_000)));
    assert!(reason.contains(&format!("kind: \"{}\"… is not supported", "x".repeat(64))), "{reason}");

    let reason = refusal(&format!(r#"{{"kind":"{}"}}"#, "x".repeat(4 << 20)));
    assert_eq!(reason, "f.yaml: document 1: the object is too large: 4194315 bytes as JSON (limit 4194304)");
}

const TOO_MANY_COPIES: &str = "the anchors and aliases of this file expand to more than 32 MiB";

#[test]
fn every_kind_of_copy_counts_for_the_whole_file() {
    let long = "x".repeat(1 << 20);
    let anchors: String = (0..40).map(|level| format!("&a{level} [")).collect();
    let nested_anchors = format!("a: {anchors}{long}{}", "]".repeat(40));
    let nested_merges = format!("a:\n  {}? {long} : 1{}", "{<<: ".repeat(40) + "{", "}".repeat(41));
    let documents = format!("---\na: &a {}\nb: [{}]\n", &long[..100_000], "*a,".repeat(100)).repeat(4);
    for text in [nested_anchors, nested_merges, documents] {
        assert!(refusal(&text).ends_with(TOO_MANY_COPIES), "{}", refusal(&text));
    }
}

#[test]
fn aliases_cannot_nest_without_limit() {
    let level = |n: usize| format!("a{n}: &a{n} {}*a{}{}\n", "[".repeat(25), n - 1, "]".repeat(25));
    let text = |levels| "a0: &a0 1\n".to_owned() + &(1..=levels).map(level).collect::<String>();
    assert!(refusal(&text(5)).ends_with("kind: Required value"), "{}", refusal(&text(5)));
    assert!(refusal(&text(6)).ends_with("nested more than 128 levels deep"), "{}", refusal(&text(6)));
}

#[test]
fn deep_nesting_is_refused_before_the_stack_overflows() {
    for (open, close) in [("- ", ""), ("? ", ""), ("[", "]"), ("{a: ", "}"), ("{<<: ", "}")] {
        let reason = refusal(&format!("key:\n  {}{{}}{}", open.repeat(1_000), close.repeat(1_000)));
        assert!(reason.ends_with("nested more than 128 levels deep"), "{open}: {reason}");
    }
}

/// With quadratic time, this test would take minutes.
#[test]
fn large_mappings_are_read_and_errors_are_limited() {
    let labels: String = (0..20_000).map(|n| format!("    k{n}: v\n    <<: {{m{n}: v}}\n")).collect();
    let reason = refusal(&manifest(&format!("  name: a\n  labels:\n{labels}"), ""));
    assert!(reason.ends_with("too many labels: 40000 (limit 32)"), "{reason}");

    let reason = refusal(&format!("kind: List\nitems: [{}]", "1,".repeat(1_000)));
    assert!(
        reason.lines().count() == 101 && reason.ends_with("only the first 100 errors are shown"),
        "{reason}"
    );
}

#[test]
fn items_of_a_typed_list_need_no_kind_and_values_may_be_missing() {
    let secret = format!(
        "{{metadata: {{name: a}}, type: kubernetes.io/dockerconfigjson, data: {{.dockerconfigjson: }}, \
         stringData: {{.dockerconfigjson: '{PAYLOAD}'}}}}"
    );
    let secrets = read(&format!("kind: SecretList\nitems: [{secret}]")).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(secrets[0].payload.expose(), PAYLOAD.as_bytes());
    assert!(refusal(&format!("kind: List\nitems: [{secret}]")).ends_with("item 1: kind: Required value"));

    let pod = "{metadata: {name: a, labels: {l: }, annotations: {a: }}, spec: {nodeSelector: {s: }, containers: [{name: a, image: i}]}}";
    let found = documents(&format!("kind: PodList\nitems: [{pod}]")).unwrap_or_else(|why| panic!("{why}"));
    let [Document { content: Content::Pod(pod), .. }] = found.as_slice() else { panic!("expected a pod") };
    assert_eq!(pod.json().matches(r#":""}"#).count(), 3, "{}", pod.json());
}

#[test]
fn aliases_cannot_fill_the_memory() {
    let mut text = format!("a0: &a0 {}\n", "x".repeat(1_000));
    for level in 1..8 {
        let below = format!("*a{}, ", level - 1).repeat(10);
        text.push_str(&format!("a{level}: &a{level} [{below}]\n"));
    }
    assert!(refusal(&text).ends_with(TOO_MANY_COPIES), "{}", refusal(&text));
    assert!(refusal("a: &a [*a]").ends_with("recursive YAML aliases are not supported"));
}

fn refusal(text: &str) -> String {
    match read(text) {
        Ok(secrets) => panic!("accepted {} secrets", secrets.len()),
        Err(reason) => reason,
    }
}

/// Builds a Secret manifest from its metadata and its remaining fields.
fn manifest(metadata: &str, rest: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Secret\nmetadata:\n{metadata}\ntype: kubernetes.io/dockerconfigjson\n{rest}\n"
    )
}

fn good(name: &str) -> String {
    manifest(&format!("  name: {name}"), &format!("data:\n  .dockerconfigjson: {BASE64}"))
}

#[test]
fn data_and_string_data_give_the_same_payload() {
    let text = manifest("  name: a", &format!("stringData:\n  .dockerconfigjson: '{PAYLOAD}'"));
    for text in [good("a"), text] {
        let secrets = read(&text).unwrap_or_else(|reason| panic!("{reason}"));
        assert_eq!(secrets[0].payload.expose(), PAYLOAD.as_bytes());
        assert_eq!(secrets[0].name.as_str(), "a");
        assert!(documents(&text).unwrap()[0].header.namespace.is_none() && secrets[0].labels.is_none());
    }
}

#[test]
fn base64_may_have_line_breaks_and_block_scalars_work() {
    let (first, second) = BASE64.split_at(20);
    let text = manifest("  name: a", &format!("data:\n  .dockerconfigjson: |\n    {first}\n    {second}"));
    assert_eq!(read(&text).map(|it| it[0].payload.expose().to_vec()).unwrap(), PAYLOAD.as_bytes());
}

#[test]
fn several_documents_lists_and_json_are_read() {
    let names = |text: &str| {
        documents(text)
            .unwrap()
            .iter()
            .map(|it| format!("{} {}", it.header.name, it.header.place))
            .collect::<Vec<_>>()
    };
    let yaml = format!("# comment\n---\n{}---\n# nothing here\n---\n{}---\n", good("a"), good("b"));
    assert_eq!(names(&yaml), ["a f.yaml: document 1", "b f.yaml: document 3"]);
    let json = format!(
        r#"{{"kind":"Secret","apiVersion":"v1","metadata":{{"name":"c","creationTimestamp":null}},
            "type":"kubernetes.io/dockerconfigjson","data":{{".dockerconfigjson":"{BASE64}"}}}}"#
    );
    assert_eq!(names(&format!("{json}\n{json}")), ["c f.yaml: document 1", "c f.yaml: document 2"]);
    let list = format!(r#"{{"kind":"List","apiVersion":"v1","items":[{json}]}}"#);
    assert_eq!(names(&list), ["c f.yaml: document 1, item 1"]);
}

#[test]
fn server_set_fields_and_last_applied_are_dropped() {
    let metadata = format!(
        "  name: a\n  uid: x\n  generateName: a\n  finalizers: [x]\n  ownerReferences: [{{}}]\n  resourceVersion: \"7\"\n  generation: 2\n  creationTimestamp: null\n  region: r\n  registries: [r.io]\n  expirationTimestamp: \"2025-11-24T16:00:00Z\"\n  \
         annotations:\n    keep: me\n    {LAST_APPLIED}: '{{}}'"
    );
    let text = manifest(&metadata, &format!("immutable: false\ndata:\n  .dockerconfigjson: {BASE64}"));
    let secret = read(&text).map(|mut it| it.remove(0)).unwrap_or_else(|reason| panic!("{reason}"));
    assert_eq!(secret.annotations.unwrap().as_map().keys().collect::<Vec<_>>(), ["keep"]);
    assert_eq!(documents(&text).unwrap()[0].warnings.len(), 1);
}

#[test]
fn refusals_name_file_document_and_field() {
    let data = format!("data:\n  .dockerconfigjson: {BASE64}");
    let cases: Vec<(String, &str)> = vec![
        (String::new(), "f.yaml: no objects found"),
        ("- a\n".into(), "f.yaml: document 1: expected an object, found a list"),
        ("a: 1\n".into(), "f.yaml: document 1: kind: Required value"),
        ("kind: Secret\n".into(), "f.yaml: document 1: apiVersion: Required value"),
        (
            "kind: Pod\napiVersion: v1\n".into(),
            "f.yaml: document 1: metadata.name: Required value\nf.yaml: document 1: spec: Required value",
        ),
        (
            "kind: ConfigMap\napiVersion: v1\n".into(),
            "f.yaml: document 1: kind: \"ConfigMap\" is not supported",
        ),
        ("kind: Secret\napiVersion: v2\n".into(), "f.yaml: document 1: apiVersion: \"v2\" is not supported"),
        (
            format!("{}---\n{}", good("a"), good("b").replace("kubernetes.io/dockerconfigjson", "Opaque")),
            "f.yaml: document 2: type: \"Opaque\" is not supported; the type must be",
        ),
        (
            good("a").replace("type: kubernetes.io/dockerconfigjson", ""),
            "f.yaml: document 1: type: Required value",
        ),
        (
            manifest("  name: 7", &data),
            "f.yaml: document 1: metadata.name: expected a string, found a number",
        ),
        (manifest("  name: A_b", &data), "f.yaml: document 1: metadata.name: "),
        (manifest("  labels: {}", &data), "f.yaml: document 1: metadata.name: Required value"),
        (
            manifest("  name: a\n  labels:\n    x: true", &data),
            "f.yaml: document 1: metadata.labels[x]: expected a string, found a boolean",
        ),
        (manifest("  name: a\n  x: y", &data), "f.yaml: document 1: metadata.x: unknown field"),
        (
            manifest("  Name: a", &data),
            "f.yaml: document 1: metadata.Name: unknown field: did you mean \"name\"",
        ),
        (
            good("a").replace("kind", "Kind"),
            "f.yaml: document 1: kind: Required value; field names are case-sensitive",
        ),
        (
            good("a").replace("data", "Data"),
            "f.yaml: document 1: metaData: unknown field: did you mean \"metadata\"",
        ),
        (manifest("  name: a", ""), "f.yaml: document 1: data[.dockerconfigjson]: Required value"),
        (
            manifest("  name: a", &format!("{data}\n  other: eA==")),
            "f.yaml: document 1: data[other]: only the key .dockerconfigjson is supported",
        ),
        (
            manifest("  name: a", "data:\n  .dockerconfigjson: '{}'"),
            "f.yaml: document 1: data[.dockerconfigjson]: invalid base64",
        ),
        (
            manifest("  name: a", "stringData:\n  .dockerconfigjson: '{}'"),
            "f.yaml: document 1: stringData[.dockerconfigjson].auths: Required value",
        ),
        (
            manifest("  name: a", &format!("{data}\nimmutable: true")),
            "f.yaml: document 1: immutable: immutable secrets are not supported",
        ),
        (manifest("  name: a", &format!("{data}\nspec: {{}}")), "f.yaml: document 1: spec: unknown field"),
    ];
    for (text, expected) in cases {
        let reason = refusal(&text);
        assert!(reason.starts_with(expected), "expected {expected:?}, got {reason:?}");
    }
}

#[test]
fn every_invalid_object_is_reported() {
    let list = "kind: List\napiVersion: v1\nitems: [{kind: Job}, {kind: Service}]\n";
    let reason = refusal(&format!("kind: ConfigMap\napiVersion: v1\n---\n{}---\n{list}", good("a")));
    let places: Vec<_> = reason.lines().map(|line| line.split(": ").nth(1).unwrap_or(line)).collect();
    assert_eq!(places, ["document 1", "document 3, item 1", "document 3, item 2"], "{reason}");
}

#[test]
fn syntax_errors_name_the_line_in_the_file_and_no_value() {
    let text = format!("{}---\nkind: Secret\n  hunter2: [hunter2\n", good("a"));
    let reason = refusal(&text);
    assert!(reason.starts_with("f.yaml: document 2: line 10"), "{reason}");
    assert!(!reason.contains("hunter2"), "{reason}");
    let reason = refusal("{\"kind\": \"hunter2\", oops");
    assert!(reason.starts_with("f.yaml: document 1: not valid JSON, at line 1"), "{reason}");
    assert!(!reason.contains("hunter2"), "{reason}");
}

#[test]
fn a_key_given_twice_is_refused() {
    let twice = format!("{}metadata:\n  name: b\n", good("a"));
    assert!(refusal(&twice).contains("duplicate key"));
    let json = r#"{"kind":"Secret","metadata":{"labels":{"a":"b","a":"c"}}}"#;
    assert_eq!(refusal(json), "f.yaml: document 1: metadata.labels.a: duplicate key");
}
