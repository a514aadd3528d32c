//! Interoperability with a Python client: grpcio stubs generated from `/proto`, and PyJWT.

use std::process::Command;

use pi_e2e::command::output_of;
use pi_e2e::files::root;
use pi_e2e::{EU, US, python, shared, tenant};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_generated_python_client_signs_creates_reads_and_watches() {
    let python = match tokio::task::spawn_blocking(python::environment).await.unwrap() {
        Ok(python) => python,
        Err(error) => {
            pi_test_report::skip(&format!("grpcio needs python3 and PyPI: {error:#}"));
            return;
        }
    };
    let cluster = shared().await.unwrap();
    let keys = cluster.tenant_keys(&tenant("python")).await.unwrap();
    let generated = tempfile::tempdir().unwrap();
    let mut command = Command::new(python);
    command
        .arg(root().join("tests/e2e/tests/python/client.py"))
        .arg(root().join("proto").canonicalize().unwrap())
        .arg(generated.path())
        .arg(cluster.ca().unwrap())
        .args([&cluster.gateways()[0], "pi-dev", US])
        .env("PI_ACCESS_KEY", keys.access_key_id.as_str())
        .env("PI_SECRET_KEY", keys.secret_key.to_text().as_str());
    let results: Value = serde_json::from_str(&output_of(command).await.unwrap().succeeded()).unwrap();
    assert_eq!(
        results,
        json!({
            "generation": 1,
            "same_uid": true,
            "same_payload": true,
            "events": [["KIND_EXISTING", "first"], ["KIND_SYNCED", ""], ["KIND_CREATED", "second"]],
            "refused": ["ALREADY_EXISTS", true, true],
            "listed": ["first", "second"],
            "quota": [2, 8],
            "regions": [EU, US],
        })
    );
}
