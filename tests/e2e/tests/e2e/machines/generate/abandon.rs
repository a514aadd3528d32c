//! `pi-region rotate KEY abandon`, and which files `install --step-back` accepts.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pi_auth::pki::Description;
use pi_client::admin::{InspectRegionRequest, StatusResponse};
use pi_client::{CallOptions, Client, KeyFile};
use pi_e2e::command::succeed;
use pi_e2e::files::files_below;
use pi_e2e::generated::{GATEWAY, THREE_NODES};
use pi_e2e::status::healthy;
use pi_e2e::{Exit, Generated, US, eventually};
use pi_seal::kms::key_file;

use super::{
    assert_ends, assert_fails, assert_succeeds, await_readable, create, generated, install, run_rotate,
};

const REPLACE: &[&str] = &["--replace-seal-keys"];
const STEP_BACK: &[&str] = &["--replace-seal-keys", "--step-back"];

/// Takes a step without asking the servers, and installs it on machine 1.
async fn advance(cluster: &Generated, kind: &str, step: &str) {
    assert_succeeds(&run_rotate(cluster, &format!("{kind} {step} --force")).await, "Next:");
    assert_succeeds(&install(cluster, 1, REPLACE).await, "node 1");
}

/// The content of the files in `keys` with this extension.
fn contents(cluster: &Generated, extension: &str) -> BTreeSet<Vec<u8>> {
    let files = files_below(&cluster.path("keys")).into_iter();
    files.filter(|(path, _)| path.extension().is_some_and(|it| it == extension)).map(|it| it.1).collect()
}

/// Abandons with `--force`. Checks that no key is lost, and that a repeat changes nothing.
async fn abandon(cluster: &Generated, kind: &str, text: &str) {
    let line = format!("{kind} abandon --force");
    let (private_keys, new_seal_keys) = (contents(cluster, "key"), contents(cluster, "next"));
    assert_succeeds(&run_rotate(cluster, &line).await, text);
    assert!(
        contents(cluster, "key") == private_keys && contents(cluster, "keys").is_superset(&new_seal_keys)
    );

    let before = files_below(&cluster.path(""));
    assert_succeeds(&run_rotate(cluster, &line).await, "`pi cluster deploy -f cluster.toml --step-back`");
    assert!(files_below(&cluster.path("")) == before);
}

async fn assert_not_abandoned(cluster: &Generated, line: &str, text: &str) {
    let before = files_below(&cluster.path(""));
    assert_fails(&run_rotate(cluster, line).await, text);
    assert!(files_below(&cluster.path("")) == before, "{line}");
}

/// Saves the current file of machine 1.
fn save_file(cluster: &Generated, name: &str) -> PathBuf {
    fs::copy(cluster.bundle(1), cluster.path(name)).unwrap();
    cluster.path(name)
}

async fn assert_refused(cluster: &Generated, file: &Path, options: &[&str], text: &str) {
    let before = files_below(&cluster.root(1));
    assert_fails(&cluster.install(1, file, options).await.unwrap(), text);
    assert!(files_below(&cluster.root(1)) == before, "{file:?}");
}

fn installed(cluster: &Generated, name: &str) -> String {
    fs::read_to_string(cluster.root(1).join("etc/pi-region").join(name)).unwrap()
}

fn shell(cluster: &Generated, line: &str) {
    succeed(Command::new("sh").args(["-ec", line]).current_dir(cluster.path("")));
}

#[tokio::test]
async fn only_the_file_of_abandon_drops_a_new_key_and_only_on_request() {
    for (kind, name) in [("seal-key", "seal.keys"), ("ca", "ca.crt")] {
        let cluster = generated(THREE_NODES).await;
        assert_succeeds(&install(&cluster, 1, &[]).await, "formatted");
        assert_not_abandoned(&cluster, &format!("{kind} abandon --force"), "no rotation").await;
        let (original, before_add) = (installed(&cluster, name), save_file(&cluster, "before-add"));
        advance(&cluster, kind, "add").await;
        let after_add = save_file(&cluster, "after-add");

        abandon(&cluster, kind, "bandon").await;
        let abandoned = save_file(&cluster, "abandoned");
        assert_refused(&cluster, &before_add, STEP_BACK, "outdated").await;
        assert_refused(&cluster, &abandoned, REPLACE, "repeat the command with `--step-back`").await;
        assert_succeeds(&install(&cluster, 1, &["--step-back"]).await, "installed");
        assert!(installed(&cluster, name) == original);
        assert_succeeds(&install(&cluster, 1, REPLACE).await, "unchanged");
        assert_refused(&cluster, &after_add, STEP_BACK, "would bring back the abandoned").await;

        for step in ["add", "activate", "retire"] {
            advance(&cluster, kind, step).await;
            assert_refused(&cluster, &abandoned, STEP_BACK, "outdated").await;
        }
        assert_not_abandoned(&cluster, &format!("{kind} abandon --force"), "no way back").await;
    }
}

#[tokio::test]
async fn an_active_seal_key_is_not_abandoned() {
    let cluster = generated(THREE_NODES).await;
    advance(&cluster, "seal-key", "add").await;
    shell(&cluster, "cp -a keys after-add");
    advance(&cluster, "seal-key", "activate").await;
    assert_not_abandoned(&cluster, "seal-key abandon --force", "rotate seal-key retire").await;

    shell(&cluster, "rm -r keys; mv after-add keys");
    abandon(&cluster, "seal-key", "abandons the seal key").await;
    assert_refused(&cluster, &cluster.bundle(1), STEP_BACK, "which this node encrypts with").await;
}

#[tokio::test]
async fn each_return_to_the_old_ca_is_accepted_once_and_the_rotation_can_continue_or_end() {
    let cluster = generated(THREE_NODES).await;
    let old_ca = fs::read_to_string(cluster.path("keys/ca/ca.crt")).unwrap();
    let old_key = fs::read(cluster.path("keys/ca/ca.key")).unwrap();
    advance(&cluster, "ca", "add").await;
    let mut outdated = vec![save_file(&cluster, "after-add")];

    for round in 0..2 {
        advance(&cluster, "ca", "activate").await;
        outdated.push(save_file(&cluster, &format!("activated-{round}")));
        for file in outdated.iter().step_by(2) {
            assert_refused(&cluster, file, STEP_BACK, "outdated").await;
        }

        abandon(&cluster, "ca", "signs again").await;
        assert_refused(&cluster, &cluster.bundle(1), &[], "repeat the command with `--step-back`").await;
        assert_succeeds(&install(&cluster, 1, STEP_BACK).await, "installed");
        let trusted = installed(&cluster, "ca.crt");
        assert!(trusted.starts_with(&old_ca) && trusted != old_ca);
        assert!(fs::read(cluster.path("keys/ca/ca.key")).unwrap() == old_key);
        for activated in outdated.iter().skip(1).step_by(2) {
            assert_refused(&cluster, activated, STEP_BACK, "outdated").await;
        }
        outdated.push(save_file(&cluster, &format!("returned-{round}")));
    }

    advance(&cluster, "ca", "add").await;
    abandon(&cluster, "ca", "Abandoned the CA").await;
    assert_succeeds(&install(&cluster, 1, STEP_BACK).await, "installed");
    assert_eq!(installed(&cluster, "ca.crt"), old_ca);
    for file in &outdated {
        assert_refused(&cluster, file, REPLACE, "would bring back the abandoned CA").await;
    }
}

#[tokio::test]
async fn a_return_needs_the_key_of_the_old_ca() {
    let cluster = generated(THREE_NODES).await;
    advance(&cluster, "ca", "add").await;
    advance(&cluster, "ca", "activate").await;
    shell(&cluster, "mv keys/ca/retired-*.key offline");

    for options in ["", " --ca-key keys/ca/ca.key"] {
        assert_not_abandoned(&cluster, &format!("ca abandon{options}"), "was not found").await;
    }
    assert_succeeds(&run_rotate(&cluster, "ca abandon --ca-key offline").await, "Issued");
    assert!(!cluster.path("keys/ca/ca.key").exists());
    assert_succeeds(&install(&cluster, 1, STEP_BACK).await, "installed");
    advance(&cluster, "ca", "activate").await;
    advance(&cluster, "ca", "retire").await;
}

#[tokio::test]
async fn an_interrupted_abandon_is_finished_by_repeating_it() {
    // Each case keeps the files that an interrupted run has already written.
    for (kind, steps, written) in [
        ("seal-key", &["add"][..], "regions/us-central1/seal.step-back regions/us-central1/seal.keys"),
        ("ca", &["add"], "ca/ca.step-back ca/ca.crt"),
        ("ca", &["add", "activate"], "ca/ca.step-back"),
        ("ca", &["add", "activate"], "ca/ca.step-back ca/ca.crt"),
        ("ca", &["add", "activate"], "ca/ca.step-back ca/ca.crt ca/next/ca.key"),
    ] {
        let cluster = generated(THREE_NODES).await;
        for step in steps {
            advance(&cluster, kind, step).await;
        }
        shell(&cluster, "cp -a keys before");
        let line = format!("{kind} abandon --force");
        assert_succeeds(&run_rotate(&cluster, &line).await, "--step-back");
        let names = || Vec::from_iter(files_below(&cluster.path("keys")).into_keys());
        let finished = (names(), contents(&cluster, "key"), contents(&cluster, "keys"));

        shell(
            &cluster,
            &format!("for f in {written}; do cp -a keys/$f before/$f; done; rm -r keys; mv before keys"),
        );
        assert_succeeds(&run_rotate(&cluster, &line).await, "--step-back");
        assert!((names(), contents(&cluster, "key"), contents(&cluster, "keys")) == finished, "{written}");
        assert_succeeds(&install(&cluster, 1, STEP_BACK).await, "installed");
    }
}

async fn deploy(cluster: &mut Generated, options: &[&str]) {
    for machine in [1, 2, 3, GATEWAY] {
        assert_succeeds(&install(cluster, machine, options).await, "");
        cluster.start(machine).await.unwrap();
    }
}

/// Waits until every node reports the seal keys and the CAs of the directory `keys`.
async fn await_loaded(cluster: &Generated) {
    let seal_file = cluster.path("keys/regions/us-central1/seal.keys");
    let seal_keys = key_file::parse(&seal_file, &fs::read(&seal_file).unwrap()).unwrap();
    let key_ids = Vec::from_iter(seal_keys.iter().map(|key| key.id.clone()));
    let cas = fs::read_to_string(cluster.path("keys/ca/ca.crt")).unwrap();
    let signing_ca = Description::first(&cas).unwrap().ca_id();
    let is_current = |status: StatusResponse| {
        let loaded = status.loaded.unwrap_or_default();
        status.seal.unwrap_or_default().key_ids.starts_with(&key_ids)
            && loaded.trusted_cas.len() == cas.matches("BEGIN CERTIFICATE").count()
            && loaded.signing_cas.contains(&signing_ca)
    };

    let operator = KeyFile::read(&cluster.path("keys/root.yaml")).unwrap().credential("pi".parse().unwrap());
    let client = Client::builder().endpoints(vec![format!("{}:7100", cluster.host(GATEWAY))]);
    let client = client.credential(operator).ca(cluster.path("keys/ca/ca.crt")).connect_lazy().unwrap();
    let all_are_current = || async {
        let request = InspectRegionRequest { region: US.to_owned() };
        let nodes = client.inspect_region(request, CallOptions::default()).await.ok()?.nodes;
        nodes.into_iter().all(|node| node.status.is_some_and(is_current)).then_some(())
    };
    eventually("every node has loaded the deployed keys", all_are_current).await.unwrap();
}

/// Once the nodes have loaded the deployed step, puts a copy of `keys` back and runs `abandon`.
async fn abandon_in_copy(cluster: &Generated, copy: &str, kind: &str, code: Exit, text: &str) {
    await_loaded(cluster).await;
    shell(cluster, &format!("rm -r keys; cp -a {copy} keys"));

    // The command refuses only after the time of `--wait`.
    let options = if code == Exit::Success { "" } else { " --wait 0" };
    assert_ends(&run_rotate(cluster, &format!("{kind} abandon{options}")).await, code, text);
}

#[tokio::test]
async fn with_an_earlier_copy_of_keys_the_servers_show_which_step_to_take_back() {
    let mut cluster = Generated::formed().await.unwrap();
    let alice = cluster.tenant("alice").await;
    create(&alice, "first").await;

    for (kind, text) in [("seal-key", "abandons the seal key"), ("ca", "Abandoned the CA")] {
        shell(&cluster, "rm -rf copy; cp -a keys copy");
        assert_succeeds(&run_rotate(&cluster, &format!("{kind} add")).await, "Next:");
        deploy(&mut cluster, REPLACE).await;
        abandon_in_copy(&cluster, "copy", kind, Exit::Success, text).await;
        deploy(&mut cluster, STEP_BACK).await;
    }

    for (kind, code, text) in
        [("ca", Exit::Success, "signs again"), ("seal-key", Exit::Error, "does not encrypt with")]
    {
        assert_succeeds(&run_rotate(&cluster, &format!("{kind} add")).await, "Next:");
        deploy(&mut cluster, REPLACE).await;
        shell(&cluster, "rm -r copy; cp -a keys copy");
        assert_succeeds(&run_rotate(&cluster, &format!("{kind} activate")).await, "Next:");
        deploy(&mut cluster, REPLACE).await;
        abandon_in_copy(&cluster, "copy", kind, code, text).await;
        if code == Exit::Success {
            deploy(&mut cluster, STEP_BACK).await;
        }
    }
    healthy(&cluster.operator(), &[1, 2, 3]).await;
    await_readable(&alice, "first").await;
}

#[tokio::test]
async fn abandon_gives_the_chart_its_earlier_seal_keys_and_no_further_file() {
    let cluster = generated("nodes = [1, 2, 3]").await;
    let read =
        || ["secrets", "values"].map(|it| fs::read(cluster.path(&format!("us-central1/{it}.yaml"))).unwrap());
    let before = read();
    for kind in ["seal-key", "ca"] {
        assert_succeeds(&run_rotate(&cluster, &format!("{kind} add --force")).await, "Next:");
        assert_succeeds(&run_rotate(&cluster, &format!("{kind} abandon --force")).await, "--step-back`");
        assert!(read() == before, "{kind}");
    }
}
