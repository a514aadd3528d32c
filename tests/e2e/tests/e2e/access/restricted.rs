//! Restricted credentials and self-service through `pi`.

use pi_e2e::{Exit, Pi, US, shared, tenant};
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenants_admin_creates_resumes_and_disables_an_expiring_credential_for_one_namespace() {
    let (cluster, dir, of) = (shared().await.unwrap(), tempfile::tempdir().unwrap(), tenant("scope"));
    let file = |name: &str| dir.path().join(name).display().to_string();
    let create = |name, options| {
        format!("credential create {name} --tenant {of} -r {US} --output {} {options}", file(name))
    };
    let operator = Pi::configured(cluster.dir());
    let (alice, ci) = (Pi::with_config(file("alice")), Pi::with_config(file("ci")));

    operator.line(&create("alice", "--role admin --expires 30d"), Exit::Success).await;
    for namespace in ["dev", "prod"] {
        let secret = format!(
            "secret create db -n {namespace} --docker-server=r.example --docker-username={namespace}"
        );
        alice.line(&format!("{secret} --docker-password=pw"), Exit::Success).await;
    }

    let scoped = create("ci", "--role pull --namespaces dev --expires 7d");
    assert!(alice.line(&scoped, Exit::Error).await.contains("the role \"manage\""));
    let own = alice.json(&["auth", "whoami"]).await;
    let access_key = own["accessKey"].as_str().unwrap();
    operator
        .line(&format!("credential set-roles {access_key} --role admin,manage -r {US}"), Exit::Success)
        .await;
    assert!(
        alice
            .line(&create("ci", "--role pull --expires 90d"), Exit::Error)
            .await
            .contains("must not outlive")
    );
    alice.line(&create("ci", "--role admin --namespaces dev"), Exit::Usage).await;
    alice.line(&scoped, Exit::Success).await;
    alice.line(&format!("credential create --resume {} -r {US}", file("ci")), Exit::Success).await;

    let pulled = ci.run_plugin("docker-credential-pi", &["get"], "r.example").await.unwrap();
    assert!(pulled.out.contains(r#""Username":"dev""#), "{pulled:?}");
    let denied =
        ci.run_plugin("docker-credential-pi", &["get", "--namespace=prod"], "r.example").await.unwrap();
    assert!(denied.err.contains("cannot use namespace prod") && !denied.out.contains("pw"), "{denied:?}");

    let own = ci.json(&["auth", "whoami"]).await;
    assert_eq!((&own["roles"], &own["namespaces"]), (&json!(["pull"]), &json!(["dev"])));
    let expires = own["expirationTimestamp"].as_str().unwrap();
    let listed = alice.line(&format!("credential list -r {US}"), Exit::Success).await;
    assert!(listed.lines().any(|it| it.contains(" dev ") && it.contains(expires)), "{listed}");

    alice
        .line(&format!("credential disable {} -r {US}", own["accessKey"].as_str().unwrap()), Exit::Success)
        .await;
    assert!(ci.line("auth whoami", Exit::Error).await.contains("disabled"));
}
