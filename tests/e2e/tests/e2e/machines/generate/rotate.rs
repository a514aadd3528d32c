//! `pi-region rotate`, and the alarms for servers that do not run with what is installed.

use std::fs;
use std::time::{Duration, SystemTime};

use pi_auth::pki;
use pi_e2e::files::files_below;
use pi_e2e::generated::{GATEWAY, THREE_NODES};
use pi_e2e::status::healthy;
use pi_e2e::{Exit, Generated, eventually};

use super::{
    assert_ends, assert_fails, assert_succeeds, await_readable, create, generated, install, run_rotate,
};
use crate::machines::phrases::NEEDS_RESTART;

const ALL: [u8; 4] = [1, 2, 3, GATEWAY];
/// Starts the advice after a step that was taken.
const NEXT: &str = "Next:";

/// Takes a step, and checks that repeating it changes nothing.
async fn take(cluster: &Generated, line: &str, text: &str) {
    assert_succeeds(&run_rotate(cluster, line).await, text);
    let before = files_below(&cluster.path(""));
    assert_succeeds(&run_rotate(cluster, line).await, NEXT);
    assert!(files_below(&cluster.path("")) == before, "{line}");
}

/// Waits until a step is refused for this cause, and checks that no attempt changed anything.
async fn await_refusal(cluster: &Generated, line: &str, cause: &str) {
    let before = files_below(&cluster.path(""));
    let is_refused = || async {
        let ran = run_rotate(cluster, &format!("{line} --wait 0")).await;
        assert!(ran.code == Exit::Error && files_below(&cluster.path("")) == before, "{ran:#?}");
        ran.err.contains(cause).then_some(())
    };
    eventually(cause, is_refused).await.unwrap();
}

async fn deliver(cluster: &mut Generated, machines: &[u8]) {
    for &machine in machines {
        assert_succeeds(&install(cluster, machine, &["--replace-seal-keys"]).await, "");
        cluster.start(machine).await.unwrap();
    }
}

async fn await_status(cluster: &Generated, text: &str) {
    let shows = || async {
        let status = cluster.operator().run(&["cluster", "status"]).await.unwrap();
        status.out.contains(text).then_some(())
    };
    eventually(text, shows).await.unwrap();
}

#[tokio::test]
async fn a_seal_key_is_rotated_only_as_far_as_all_nodes_have_followed() {
    let mut cluster = Generated::formed().await.unwrap();
    let alice = cluster.tenant("alice").await;
    create(&alice, "first").await;
    let backup = cluster.path("earlier.pibackup").display().to_string();
    cluster.operator().ok(&["cluster", "backup", "--output", &backup]).await;

    await_refusal(&cluster, "seal-key activate", "rotate seal-key add").await;
    take(&cluster, "seal-key add", "Save a new copy of keys now").await;
    let saved = ["keys", "next"].map(|ending| {
        let path = cluster.path("keys/regions/us-central1/seal.keys").with_extension(ending);
        let copy = cluster.path(&format!("saved.{ending}"));
        fs::copy(&path, &copy).unwrap();
        (copy, path)
    });
    await_refusal(&cluster, "seal-key retire", "rotate seal-key activate").await;
    deliver(&mut cluster, &[1, 2]).await;
    await_refusal(&cluster, "seal-key activate", "node 3 has not loaded").await;
    deliver(&mut cluster, &[3]).await;

    take(&cluster, "seal-key activate", "switches to").await;
    deliver(&mut cluster, &[1, 2]).await;
    await_refusal(&cluster, "seal-key retire", "node 3 does not encrypt").await;
    deliver(&mut cluster, &[3]).await;

    take(&cluster, "seal-key retire", "earlier backups").await;
    ALL.into_iter().for_each(|machine| cluster.stop(machine));
    deliver(&mut cluster, &ALL).await;
    await_readable(&alice, "first").await;

    let mut keys = files_below(&cluster.path("keys")).into_keys().map(|path| path.display().to_string());
    let retired = keys.find(|path| path.contains("/retired-")).unwrap();
    for (key, code) in [(&*retired, Exit::Success), ("keys/regions/us-central1/seal.keys", Exit::Error)] {
        let verified = cluster.pi_region(&["backup", "verify", &backup, "--key-file", key]).await.unwrap();
        assert_ends(&verified, code, "the key");
    }

    for (copy, path) in saved {
        fs::rename(copy, path).unwrap();
    }
    await_refusal(&cluster, "seal-key add", "does not encrypt with").await;
    let refused = run_rotate(&cluster, "seal-key add --wait 0").await.err;
    assert!(refused.contains("install nothing") && !refused.contains(NEXT), "{refused}");
}

#[tokio::test]
async fn a_node_keeps_a_retired_key_that_its_file_lacks_until_the_file_is_deleted() {
    const REPLACE: &[&str] = &["--replace-seal-keys"];
    let cluster = generated(THREE_NODES).await;
    let held = |machine| fs::read(cluster.root(machine).join("etc/pi-region/seal.keys")).unwrap();

    // Node 1 encrypts with the old key, node 2 only decrypts with it, and node 3 never had it.
    for (machine, step) in (1..).zip(["add", "activate", "retire"]) {
        assert_succeeds(&run_rotate(&cluster, &format!("seal-key {step} --force")).await, "");
        assert_succeeds(&install(&cluster, machine, REPLACE).await, "");
    }
    let before = [1, 2, 3].map(held);
    let mut keys = files_below(&cluster.path("keys")).into_keys();
    let retired = keys.find(|path| path.to_string_lossy().contains("/retired-")).unwrap();

    for wrong in [&b""[..], b"pi-secrets-keys-v1\n", b"\xff\x00", &before[2]] {
        fs::write(&retired, wrong).unwrap();
        assert_succeeds(&cluster.generate(&[]).await.unwrap(), "cannot read the seal key");
        assert_fails(&install(&cluster, 1, REPLACE).await, "lacks the seal key");
        assert_succeeds(&install(&cluster, 2, REPLACE).await, "the node keeps the seal key");
        assert_succeeds(&install(&cluster, 3, REPLACE).await, "");
        assert!([1, 2, 3].map(held) == before);
    }

    fs::remove_file(retired).unwrap();
    assert_eq!(cluster.generate(&[]).await.unwrap().err, "");
    assert_succeeds(&install(&cluster, 2, REPLACE).await, "");
    assert!(held(2) == held(3));
}

#[tokio::test]
async fn retiring_a_key_keeps_another_one_that_was_saved_under_its_name() {
    let cluster = generated(THREE_NODES).await;
    let seal = cluster.path("keys/regions/us-central1/seal.keys");
    let only = run_rotate(&cluster, "seal-key retire --force").await.out;
    let id = &only.split_once("keeps only the seal key ").unwrap().1[..16];
    let retired = seal.with_file_name(format!("retired-{id}.keys"));
    assert_succeeds(&cluster.pi_region(&["seal", "key-file", retired.to_str().unwrap()]).await.unwrap(), "");
    let before = [&seal, &retired].map(|path| fs::read_to_string(path).unwrap());

    for step in ["add", "activate", "retire"] {
        assert_succeeds(&run_rotate(&cluster, &format!("seal-key {step} --force")).await, "");
    }
    let saved = fs::read_to_string(retired).unwrap();
    assert!(before.iter().all(|text| saved.contains(text.lines().last().unwrap())));
}

#[tokio::test]
async fn a_ca_is_replaced_with_all_keys_and_a_node_that_missed_it_raises_an_alarm() {
    let mut cluster = Generated::formed().await.unwrap();
    let key = cluster.root(1).join("etc/pi-region/us-central1-1.key");
    let old_key = fs::read(&key).unwrap();

    take(&cluster, "ca add", "to all clients").await;
    await_refusal(&cluster, "ca retire", "rotate ca activate").await;
    await_refusal(&cluster, "ca activate --ca-key keys/ca/ca.key", "not the key of the new CA").await;
    assert_succeeds(&install(&cluster, 1, &[]).await, "adds trust in a CA");
    deliver(&mut cluster, &[1, 2, 3]).await;
    await_status(&cluster, "TRUST_DIFFERS").await;
    await_refusal(&cluster, "ca activate", ".100 does not trust the new CA").await;
    deliver(&mut cluster, &[GATEWAY]).await;

    take(&cluster, "ca activate", "Issued").await;
    take(&cluster, "ca add", "No CA was created").await;
    deliver(&mut cluster, &[1, 2, GATEWAY]).await;
    assert!(fs::read(&key).unwrap() != old_key);
    await_refusal(&cluster, "ca retire", "node 3 has a certificate of the old CA").await;

    take(&cluster, "ca retire --force", "Wrote hosts/").await;
    deliver(&mut cluster, &[1]).await;
    await_status(&cluster, "CERTIFICATE_REFUSED").await;

    ALL.into_iter().for_each(|machine| cluster.stop(machine));
    deliver(&mut cluster, &ALL).await;
    healthy(&cluster.operator(), &[1, 2, 3]).await;
}

#[tokio::test]
async fn an_expired_ca_is_replaced_in_the_first_step() {
    let cluster = generated(THREE_NODES).await;
    fs::remove_dir_all(cluster.path("keys/ca")).unwrap();
    let long_ago = SystemTime::now() - Duration::from_secs(4_000 * 86_400);
    pki::create_ca(&cluster.path("keys/ca"), &"pi".parse().unwrap(), long_ago).unwrap();
    let added = run_rotate(&cluster, "ca add").await;
    for text in
        ["Issued the certificate of node 3", "was also activated", "Then: `pi-region rotate ca retire"]
    {
        assert_succeeds(&added, text);
    }
    take(&cluster, "ca add", "Then: `pi-region rotate ca retire").await;
    assert_fails(&run_rotate(&cluster, "ca abandon").await, "expired");
}

#[tokio::test]
async fn without_the_key_of_the_ca_a_new_node_waits_for_the_next_ca() {
    let cluster = generated(THREE_NODES).await;
    let four = "nodes = { 1 = '@1', 2 = '@2', 3 = '@3', 4 = '@4' }";
    fs::remove_file(cluster.path("keys/ca/ca.key")).unwrap();
    cluster.write_file(four).unwrap();
    assert_fails(&cluster.generate(&[]).await.unwrap(), "out of the cluster file");

    cluster.write_file(THREE_NODES).unwrap();
    for step in ["add", "activate", "retire"] {
        take(&cluster, &format!("ca {step} --force"), "Wrote hosts/").await;
    }
    cluster.write_file(four).unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Issued the certificate of node 4");
}

#[tokio::test]
async fn each_step_reaches_the_secrets_of_the_chart() {
    let cluster = generated("nodes = [1, 2, 3]").await;
    for kind in ["seal-key", "ca"] {
        for step in ["add", "activate", "retire"] {
            take(&cluster, &format!("{kind} {step} --force"), "Wrote us-central1/secrets.yaml").await;
        }
    }
}

#[tokio::test]
async fn a_reload_that_is_not_applied_raises_an_alarm_until_it_is() {
    let mut cluster = Generated::formed().await.unwrap();
    for (machine, program, server) in [(2, "pi-region", "node 2"), (GATEWAY, "pi-gateway", "gateway")] {
        let path = cluster.root(machine).join(format!("etc/{program}.toml"));
        let installed = fs::read_to_string(&path).unwrap();
        for (line, alarm) in [("typo = 1", "RELOAD_REFUSED"), ("worker_threads = 7", "RESTART_NEEDED")] {
            fs::write(&path, format!("{line}\n{installed}")).unwrap();
            cluster.start(machine).await.unwrap();
            await_status(&cluster, &format!("{alarm}: {server}")).await;
        }
        cluster.await_logged(machine, NEEDS_RESTART).await;
        fs::write(&path, installed).unwrap();
        cluster.start(machine).await.unwrap();
    }
    healthy(&cluster.operator(), &[1, 2, 3]).await;

    cluster.stop(3);
    await_status(&cluster, "`pi cluster deploy -f FILE`").await;
}
