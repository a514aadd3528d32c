//! The cases of `pi secret import` that its guide does not show (`manual/guides/moving.rs`).

use pi_e2e::request::secret_manifest;
use pi_e2e::{Exit, Pi, US, assert_has, payload, shared, tenant};
use serde_json::{Value, json};

fn secret(name: &str, password: &str) -> Value {
    let mut secret = secret_manifest(name, &payload(password));
    secret["metadata"]["namespace"] = json!("prod");
    secret
}

#[tokio::test]
async fn an_import_overwrites_nothing_and_names_what_it_skips() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("import")).await.unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let import = async |items: &[Value], options: &[&str], code| {
        std::fs::write(file.path(), json!({"kind": "List", "items": items}).to_string()).unwrap();
        let import = ["secret", "import", "-r", US, "-f", file.path().to_str().unwrap()];
        pi.ends(&[&import, options].concat(), code).await
    };

    let ran = import(&[secret("a", "first")], &["--dry-run"], Exit::Success).await;
    assert_eq!(ran.out, "prod: secret/a created (server dry run)\n");
    let ran = import(&[secret("a", "first"), secret("a", "first")], &[], Exit::Success).await;
    assert!(ran.out == "prod: secret/a created\n" && ran.err.contains("it appears twice"), "{ran:?}");

    let (mut opaque, mut copy, mut own_copy) = (secret("b", "x"), secret("c", "x"), secret("d", "x"));
    opaque["type"] = json!("Opaque");
    copy["metadata"]["labels"] = json!({"secrets.pi/namespace": "shared"});
    own_copy["metadata"]["labels"] = json!({"secrets.pi/namespace": "prod"});
    let ran = import(&[secret("a", "second"), opaque.clone(), copy, own_copy], &[], Exit::Partial).await;
    assert_eq!(ran.out, "prod: secret/d created\n");
    assert_has(
        &ran.err,
        &[
            "prod: secret \"a\" already exists in us-central1 with another payload",
            "prod: secret/b is skipped: its type is Opaque",
            "prod: secret/c is skipped: it is a copy of a secret in Pi's namespace shared",
            "skipped 2 of 4 objects",
        ],
    );
    assert_eq!(import(&[secret("a", "first")], &[], Exit::Success).await.out, "prod: secret/a unchanged\n");
    assert!(import(&[opaque], &[], Exit::Error).await.err.contains("no secret that Pi can store"));

    // Six would fit.
    let seven: Vec<Value> = (0..7).map(|number| secret(&format!("new-{number}"), "x")).collect();
    assert!(
        import(&seven, &[], Exit::Error).await.err.contains("needs a quota of 9 secrets (2 stored, 7 new)")
    );
    assert_eq!(pi.ok(&["secret", "list", "-A", "-r", US, "-o", "name"]).await.out, "secret/a\nsecret/d\n");
}

#[tokio::test]
async fn an_import_drops_the_marks_of_known_tools_and_names_each_other_mark_once() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("marks")).await.unwrap();
    let items = [("a", "reflection-allowed"), ("b", "reflects")].map(|(name, mark)| {
        let mut item = secret(name, "made-up");
        let mark = format!("reflector.v1.k8s.emberstack.com/{mark}");
        item["metadata"]["labels"] = json!({"example.test/owner": "1", "team": "web"});
        item["metadata"]["annotations"] = json!({mark: "true", "example.test/ttl": "1h"});
        item
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), json!({"kind": "List", "items": items}).to_string()).unwrap();

    let ran = pi.ok(&["secret", "import", "-r", US, "-f", file.path().to_str().unwrap()]).await;
    assert_eq!(ran.err.matches("the import keeps").count(), 2, "{ran:?}");
    assert_has(
        &ran.err,
        &[
            "the label example.test/owner (first on prod/a)",
            "the annotation example.test/ttl (first on prod/a)",
            "stay in Kubernetes: reflector.v1.k8s.emberstack.com/reflection-allowed",
        ],
    );
    let stored = pi.ok(&["secret", "list", "-A", "-r", US, "-o", "json"]).await.out;
    assert!(stored.contains("example.test/owner") && !stored.contains("reflector"), "{stored}");
}
