//! Interoperability with a Python client: grpcio stubs generated from `/proto`, and PyJWT.

use std::path::{Path, PathBuf};
use std::process::Command;

use pi_client::{CallOptions, Client};
use pi_dev::Role;
use pi_e2e::command::output_of;
use pi_e2e::files::{read, root};
use pi_e2e::{EU, Pi, Supervised, TestCluster, US, eventually, one_node, python, shared, tenant};
use pi_proto::reason;
use pi_test_support::node::{Act, Fake};
use rustix::process::Signal;
use serde_json::{Value, json};
use tonic::Code;

/// `None` if the test is skipped.
async fn interpreter() -> Option<PathBuf> {
    let python = tokio::task::spawn_blocking(python::environment).await.unwrap();
    python
        .inspect_err(|error| pi_test_report::skip(&format!("grpcio needs python3 and PyPI: {error:#}")))
        .ok()
}

/// Lets Python keep the packages' bytecode, because compiling them is most of a short run.
fn python_command(python: &Path) -> Command {
    let mut command = Command::new(python);
    command.env_remove("PYTHONDONTWRITEBYTECODE");
    command
}

/// A service config that makes 3 attempts of every method after these codes.
fn retrying(codes: &[&str]) -> String {
    let policy = json!({"maxAttempts": 3, "initialBackoff": "0.01s", "maxBackoff": "0.01s",
        "backoffMultiplier": 1, "retryableStatusCodes": codes});
    json!({"methodConfig": [{"name": [{"service": "pi.secrets.v1.Secrets"}], "retryPolicy": policy}]})
        .to_string()
}

/// Runs `retries.py`. Returns the status code and the number of attempts, such as `OK 2`.
async fn call(python: &Path, arguments: &[&str]) -> String {
    let mut command = python_command(python);
    command.arg(root().join("tests/e2e/tests/python/retries.py")).args(arguments);
    output_of(command).await.unwrap().succeeded().trim().to_owned()
}

/// Starts a plaintext gateway for a scripted node of the region `eu`. Also returns its address.
async fn gateway_for(node: &Fake, dir: &Path) -> (Supervised, String) {
    let config = dir.join("gateway.toml");
    let text = format!(
        "listen = '127.0.0.1:0'\nmonitor_listen = ''\ninsecure_plaintext = true\nlog.format = 'json'\n\
         regions = [{{name = 'eu', seeds = ['{}']}}]\n",
        node.address
    );
    std::fs::write(&config, text).unwrap();
    let program = pi_dev::bin_dir().unwrap().join("pi-gateway");
    let gateway = Supervised::start(&dir.join("log"), &program, &[Path::new("--config"), &config]).unwrap();

    gateway.await_logged("\"serving\"").await;
    let log = gateway.output();
    let line: Value =
        serde_json::from_str(log.lines().find(|line| line.contains("\"serving\"")).unwrap()).unwrap();
    let address = line["address"].as_str().unwrap().to_owned();

    let client =
        Client::builder().endpoints(vec![address.clone()]).insecure_plaintext().connect_lazy().unwrap();
    let has_leader =
        || async { client.list_regions(CallOptions::default()).await.ok()?[0].available.then_some(()) };
    eventually("the gateway finds the node", has_leader).await.unwrap();
    (gateway, address)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_generated_python_client_signs_creates_reads_and_watches() {
    let Some(python) = interpreter().await else { return };
    let cluster = shared().await.unwrap();
    let keys = cluster.tenant_keys(&tenant("python")).await.unwrap();
    let generated = tempfile::tempdir().unwrap();
    let mut command = python_command(&python);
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_policy_applies_to_the_errors_of_a_real_node() {
    let Some(python) = interpreter().await else { return };
    let cluster = shared().await.unwrap();
    let (gateway, ca) = (&cluster.gateways()[0], cluster.ca().unwrap());
    let config = retrying(&["UNAUTHENTICATED"]);

    // The gateway relays the first two, and opens a stream for a list.
    for method in ["Access", "Delete", "List"] {
        let arguments = [gateway, method, US, &config, "--ca", ca.to_str().unwrap(), "--token", "wrong"];
        assert_eq!(call(&python, &arguments).await, "UNAUTHENTICATED 3", "{method}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_library_repeats_a_change_with_an_unknown_outcome_only_under_the_callers_request_id() {
    const ID: &str = "01900000-0000-7000-8000-000000000000";
    let Some(python) = interpreter().await else { return };
    let (node, dir) = (Fake::start(1, "eu").await, tempfile::tempdir().unwrap());
    let (_gateway, address) = gateway_for(&node, dir.path()).await;
    let config = retrying(&["UNAVAILABLE"]);
    let refuse = |reason| Act::Refuse(Code::Unavailable, reason);
    let long = Act::Fail(tonic::Status::unavailable("x".repeat(5_000)));

    for (acts, method, id, expected) in [
        (vec![refuse(reason::SEAL_UNAVAILABLE)], "Create", "", "OK 2"),
        (vec![refuse(reason::REGION_UNAVAILABLE)], "Get", "", "OK 2"),
        (vec![refuse(reason::OUTCOME_UNKNOWN)], "Create", ID, "OK 2"),
        (vec![refuse(reason::OUTCOME_UNKNOWN), refuse(reason::SEAL_UNAVAILABLE)], "Create", ID, "OK 3"),
        (vec![refuse(reason::SEAL_UNAVAILABLE); 2], "Create", "", "OK 3"),
        (vec![refuse(reason::OUTCOME_UNKNOWN)], "Create", "", "UNAVAILABLE 1"),
        (vec![refuse(reason::REGION_UNAVAILABLE)], "Create", "", "UNAVAILABLE 1"),
        (vec![Act::Foreign(Code::Unavailable)], "Create", "", "UNAVAILABLE 1"),
        // An error that is too long for nginx's header buffer stays in the trailers.
        (vec![long], "Get", "", "UNAVAILABLE 1"),
        // Here the gateway itself reports the unknown outcome.
        (vec![Act::ApplyThenCut, refuse(reason::SEAL_UNAVAILABLE)], "Create", "", "UNAVAILABLE 1"),
    ] {
        node.script(acts.clone());
        let ended = call(&python, &[&address, method, "eu", &config, "--id", id]).await;
        assert_eq!(ended, expected, "{method} {id:?} after {acts:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_library_gets_an_unknown_outcome_if_its_retry_of_a_change_is_refused() {
    let Some(python) = interpreter().await else { return };
    let (node, dir) = (Fake::start(1, "eu").await, tempfile::tempdir().unwrap());
    let (_gateway, address) = gateway_for(&node, dir.path()).await;
    let config = retrying(&["UNAVAILABLE"]);
    let unsealed = Act::Refuse(Code::Unavailable, reason::SEAL_UNAVAILABLE);
    let exists = Act::Refuse(Code::AlreadyExists, reason::SECRET_EXISTS);

    for (acts, method, expected) in [
        (vec![unsealed.clone(); 3], "Create", "UNAVAILABLE 3 OUTCOME_UNKNOWN"),
        (vec![unsealed.clone(); 3], "Get", "UNAVAILABLE 3 SEAL_UNAVAILABLE"),
        (vec![unsealed, exists], "Create", "ALREADY_EXISTS 2 SECRET_EXISTS"),
    ] {
        node.script(acts);
        assert_eq!(call(&python, &[&address, method, "eu", &config, "--reason"]).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_retry_policy_of_the_manual_repeats_reads_and_no_change() {
    let page = read("docs/api.md");
    let config = pi_test_report::markdown::texts_of(&page, "json").remove(0);
    let parsed: Value = serde_json::from_str(&config).unwrap();
    for name in parsed["methodConfig"][0]["name"].as_array().unwrap() {
        let path = format!("/{}/{}", name["service"].as_str().unwrap(), name["method"].as_str().unwrap());
        assert!(pi_proto::methods::only_reads(&path), "{path}");
    }

    let Some(python) = interpreter().await else { return };
    let (node, dir) = (Fake::start(1, "eu").await, tempfile::tempdir().unwrap());
    let (_gateway, address) = gateway_for(&node, dir.path()).await;
    for (method, expected) in [("Get", "OK 2"), ("Create", "UNAVAILABLE 1")] {
        node.script([Act::Refuse(Code::Unavailable, reason::SEAL_UNAVAILABLE)]);
        assert_eq!(call(&python, &[&address, method, "eu", &config]).await, expected, "{method}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_example_of_the_manual_works_while_its_first_gateway_is_frozen_or_dead() {
    let Some(python) = interpreter().await else { return };
    let cluster = TestCluster::start("api-example", |spec| {
        one_node(spec);
        (spec.gateways, spec.kubelets) = (2, 0);
    });
    let (cluster, dir) = (cluster.await.unwrap(), tempfile::tempdir().unwrap());
    let (operator, credential) = (Pi::configured(cluster.dir()), dir.path().join("api.yaml"));
    operator.create_credential("api", "acme", "write,read,access", &credential).await;

    let page = read("docs/api.md");
    for name in ["pi_token.py", "quickstart.py"] {
        let (_, rest) = page.split_once(&format!("cat >{name} <<'END'\n")).unwrap();
        std::fs::write(dir.path().join(name), rest.split_once("\nEND\n").unwrap().0).unwrap();
    }
    let run = async |arguments: &[&str]| {
        let mut command = python_command(&python);
        command.args(arguments).current_dir(dir.path()).env("PYTHONPATH", dir.path());
        output_of(command).await.unwrap().succeeded()
    };
    let include = format!("-I{}", root().join("proto").display());
    let generate = ["-m", "grpc_tools.protoc", &include, "--python_out=.", "--grpc_python_out=."];
    run(&[&generate[..], &["pi/secrets/v1/secrets.proto"]].concat()).await;

    // The script freezes the first gateway during a watch.
    let first = cluster.process(Role::Gateway, "", 1);
    let script = root().join("tests/e2e/tests/python/frozen_watch.py").display().to_string();
    let printed = run(&[&script, &first.pid.unwrap().to_string()]).await;
    assert!(printed.starts_with("created "), "{printed}");
    assert!(printed.ends_with("UNAVAILABLE\nKIND_CREATED missed\n"), "{printed}");

    assert!(run(&["quickstart.py"]).await.starts_with("exists "));
    first.signal(Signal::KILL).unwrap();
    assert!(run(&["quickstart.py"]).await.starts_with("exists "));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_logs_a_refused_health_check_because_libraries_hide_its_error() {
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_client::HealthClient;

    let (node, dir) = (Fake::start(1, "eu").await, tempfile::tempdir().unwrap());
    let (gateway, address) = gateway_for(&node, dir.path()).await;
    let channel = tonic::transport::Channel::from_shared(format!("http://{address}")).unwrap();
    let mut health = HealthClient::new(channel.connect().await.unwrap());

    let mut open = Vec::new();
    for _ in 0..64 {
        open.push(health.watch(HealthCheckRequest::default()).await.unwrap());
    }
    health.check(HealthCheckRequest::default()).await.unwrap_err();
    gateway.await_logged("Behind a proxy, set limits.connections_per_address_max to 0").await;
    drop(open);
}
