//! A second operator, an old file or a wrong clock: what `install` refuses and names, how the
//! latest checkout repairs a machine, and `install --dry-run`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pi_auth::pki::Description;
use pi_e2e::command::{program, succeed};
use pi_e2e::files::files_below;
use pi_e2e::generated::{GATEWAY, THREE_NODES};
use pi_e2e::{CommandOutput, Exit, Generated};
use pi_test_support::preload::shifted_clock;

use super::{assert_fails, assert_succeeds, generated, install, run_rotate};
use crate::machines::phrases::ADDS_RETIRED_KEY;

const REPLACE: &[&str] = &["--replace-seal-keys"];
const STEPS: [&str; 3] = ["add", "activate", "retire"];
const SEAL_KEYS: &str = "keys/regions/us-central1/seal.keys";
const REMEDY: &str = "get the latest cluster file and `keys`, and run `pi cluster deploy -f FILE`";

/// Generates in a new copy of the cluster file and `keys`. Returns the copy's directory `hosts`.
async fn clone(cluster: &Generated, name: &str) -> PathBuf {
    let dir = cluster.path("..").join(name);
    fs::create_dir(&dir).unwrap();
    succeed(Command::new("cp").args(["-a", "cluster.toml", "keys"]).arg(&dir).current_dir(cluster.path("")));
    let generated = cluster.pi_region(&["generate", &format!("../{name}/cluster.toml")]).await.unwrap();
    assert_succeeds(&generated, "Wrote");
    dir.join("hosts")
}

async fn install_from(cluster: &Generated, hosts: &Path, machine: u8) -> CommandOutput {
    cluster.install(machine, &hosts.join(cluster.host(machine)), REPLACE).await.unwrap()
}

/// Deletes what 0.5.0 did not write on a machine.
fn forget_stages(cluster: &Generated, machine: u8) {
    let files = files_below(&cluster.root(machine)).into_keys();
    files
        .filter(|path| path.extension().is_some_and(|it| it == "stages"))
        .for_each(|path| fs::remove_file(path).unwrap());
}

fn installed(cluster: &Generated, machine: u8, name: &str) -> String {
    fs::read_to_string(cluster.root(machine).join("etc/pi-region").join(name)).unwrap()
}

async fn assert_outdated(cluster: &Generated, hosts: &Path, machine: u8) {
    let before = files_below(&cluster.root(machine));
    let refused = install_from(cluster, hosts, machine).await;
    assert!(refused.code == Exit::Error && refused.err.contains("`keys`"), "{hosts:?}: {refused:#?}");
    assert!(files_below(&cluster.root(machine)) == before, "{hosts:?} changed machine {machine}");
}

/// Rotates twice. After each step, tries the copy of `keys` from every earlier step.
async fn rotate_twice(kind: &str, machines: &[u8]) {
    let cluster = generated(THREE_NODES).await;
    let mut earlier = Vec::<PathBuf>::new();
    for (at, step) in [""].into_iter().chain(STEPS).chain(STEPS).enumerate() {
        if at > 0 {
            assert_succeeds(&run_rotate(&cluster, &format!("{kind} {step} --force")).await, "Next:");
        }
        let latest = clone(&cluster, &format!("step-{at}")).await;
        for &machine in machines {
            assert_succeeds(&install(&cluster, machine, REPLACE).await, "installed");
            assert_succeeds(&install_from(&cluster, &latest, machine).await, ": unchanged");
            for hosts in &earlier {
                assert_outdated(&cluster, hosts, machine).await;
            }
        }

        // Machine 2 has no record. Only the key that `add` appends is not protected there.
        assert_succeeds(&install(&cluster, 2, REPLACE).await, "installed");
        forget_stages(&cluster, 2);
        for hosts in earlier.iter().filter(|_| step == "retire") {
            assert_outdated(&cluster, hosts, 2).await;
        }
        earlier.push(latest);
    }

    // A new machine cannot know that its first file is outdated. The latest one repairs it.
    for hosts in &earlier {
        assert_succeeds(&install_from(&cluster, hosts, 3).await, "formatted");
        for _ in 0..2 {
            assert_succeeds(&install(&cluster, 3, REPLACE).await, "node 3");
        }
        for name in ["ca.crt", "seal.keys"] {
            assert!(installed(&cluster, 3, name) == installed(&cluster, 1, name), "{name} after {hosts:?}");
        }
        assert_outdated(&cluster, &earlier[5], 3).await;
        fs::remove_dir_all(cluster.root(3)).unwrap();
    }
}

#[tokio::test]
async fn no_earlier_copy_of_keys_takes_a_seal_key_back() {
    rotate_twice("seal-key", &[1]).await;
}

#[tokio::test]
async fn no_earlier_copy_of_keys_takes_a_ca_back() {
    rotate_twice("ca", &[1, GATEWAY]).await;
}

#[tokio::test]
async fn a_retired_seal_key_returns_only_for_a_restore_and_never_encrypts() {
    let cluster = generated(THREE_NODES).await;
    let first = clone(&cluster, "first").await;
    let old_key = fs::read_to_string(cluster.path(SEAL_KEYS)).unwrap().lines().last().unwrap().to_owned();
    assert_succeeds(&install(&cluster, 2, &[]).await, "installed");
    for step in STEPS {
        assert_succeeds(&run_rotate(&cluster, &format!("seal-key {step} --force")).await, "Next:");
        assert_succeeds(&install(&cluster, 1, REPLACE).await, "installed");
    }
    let latest = installed(&cluster, 1, "seal.keys");
    let with_old_key = format!("{latest}{old_key}\n");

    // Machine 2 has missed the rotation, so its seeds may need the old key.
    assert_succeeds(&install(&cluster, 2, &[]).await, "repeat the command with `--replace-seal-keys`");
    assert_succeeds(&install(&cluster, 2, REPLACE).await, "but keeps it");
    assert!(installed(&cluster, 2, "seal.keys") == with_old_key);

    // Without the option, the node keeps its keys. The warning must not advise the option.
    let kept = cluster.install(1, &first.join(cluster.host(1)), &[]).await.unwrap();
    kept.succeeded();
    assert!(kept.err.contains(REMEDY) && !kept.err.contains(REPLACE[0]), "{kept:#?}");

    // The machine remembers the retired key after it has lost its key file.
    fs::remove_file(cluster.root(1).join("etc/pi-region/seal.keys")).unwrap();
    assert_outdated(&cluster, &first, 1).await;
    assert_succeeds(&install(&cluster, 1, &[]).await, "installed");

    fs::write(cluster.path(SEAL_KEYS), &with_old_key).unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Wrote hosts/");
    assert_succeeds(&install(&cluster, 1, REPLACE).await, ADDS_RETIRED_KEY);
    assert!(installed(&cluster, 1, "seal.keys") == with_old_key);

    assert_succeeds(&run_rotate(&cluster, "seal-key retire --force").await, "Next:");
    assert_succeeds(&install(&cluster, 1, REPLACE).await, "installed");
    assert!(installed(&cluster, 1, "seal.keys") == latest);
}

/// Writes an issuer's key set with one key, and returns the lines of a region that trusts it.
fn with_issuer(cluster: &Generated, key_id: &str, settings: &str) -> String {
    let key = format!(
        r#""kty":"OKP","crv":"Ed25519","kid":"{key_id}","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo""#
    );
    fs::write(cluster.path("jwks.json"), format!(r#"{{"keys":[{{{key}}}]}}"#)).unwrap();
    format!(
        "{THREE_NODES}\n[[regions.us-central1.issuers]]\nname = 'ci'\nkind = 'other'\nurl = 'https://ci.invalid'\n\
         keys_file = 'jwks.json'\n{settings}"
    )
}

async fn change_to(cluster: &Generated, region: &str) -> CommandOutput {
    cluster.write_file(region).unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Wrote hosts/");
    install(cluster, 1, &[]).await
}

#[tokio::test]
async fn install_names_each_added_trust_and_an_earlier_file_can_take_it_away() {
    let cluster = generated(THREE_NODES).await;
    let without = clone(&cluster, "without").await;
    assert_succeeds(&install(&cluster, 1, &[]).await, "trusts a CA (id ");

    let added = change_to(&cluster, &with_issuer(&cluster, "first", "lifetime_max_s = 60")).await;
    for text in ["adds trust in issuer ci (https://ci.invalid)", "the key \"first\" of issuer ci", REMEDY] {
        assert_succeeds(&added, text);
    }
    assert_eq!(install(&cluster, 1, &[]).await.err, "");

    let widened = change_to(&cluster, &with_issuer(&cluster, "second", "audiences.'a.b' = 'acme:ci'")).await;
    for text in [
        "the key \"second\"",
        "`lifetime_max_s` from 60 to unset",
        "`audiences.a.b` from unset to \"acme:ci\"",
    ] {
        assert_succeeds(&widened, text);
    }

    let operator = cluster.path("keys/root.yaml");
    for path in [&operator, &cluster.path("keys/operator.toml")] {
        fs::remove_file(path).unwrap();
    }
    let create = ["credential", "create", "other", "--operator", "--offline", "--output"];
    cluster.operator().ok(&[&create[..], &[operator.to_str().unwrap()]].concat()).await;
    assert_succeeds(
        &change_to(&cluster, &with_issuer(&cluster, "second", "")).await,
        "adds trust in operator PIAK",
    );

    assert_succeeds(&install_from(&cluster, &without, 1).await, "no longer has issuer ci");
    assert_succeeds(&install(&cluster, 1, &[]).await, "adds trust in issuer ci");
}

/// Runs `pi-region` with a clock that is nine hours ahead.
fn run_ahead(cluster: &Generated, line: &str) {
    let mut command = program("pi-region");
    let clock = shifted_clock(&cluster.path(".."), 9 * 3_600).unwrap();
    command.env("LD_PRELOAD", clock).current_dir(cluster.path(""));
    succeed(command.args(line.split(' ')));
}

#[tokio::test]
async fn certificates_from_a_clock_that_is_ahead_are_refused_until_generate_corrects_them() {
    let cluster = Generated::empty().unwrap();
    cluster.write_file(THREE_NODES).unwrap();
    fs::create_dir(cluster.root(1)).unwrap();

    for (line, refusal, correction) in [
        ("generate cluster.toml --new", "CA is not valid until", "Corrected a CA"),
        ("generate cluster.toml --renew", "certificate is not valid until", "Issued"),
        ("rotate ca add cluster.toml", "CA is not valid until", "Corrected a CA"),
        ("rotate ca activate cluster.toml --force", "certificate is not valid until", "Issued"),
    ] {
        run_ahead(&cluster, line);
        let before = files_below(&cluster.root(1));
        assert_fails(&install(&cluster, 1, &[]).await, refusal);
        assert!(files_below(&cluster.root(1)) == before, "{line}");

        assert_succeeds(&cluster.generate(&[]).await.unwrap(), correction);
        assert_succeeds(&install(&cluster, 1, &[]).await, "installed");
        let [ca, certificate, key] = ["ca.crt", "us-central1-1.crt", "us-central1-1.key"]
            .map(|name| cluster.root(1).join("etc/pi-region").join(name));
        pi_net::Security::load(pi_net::Paths::peer(&ca, &certificate, &key)).unwrap();
    }
    assert_eq!(Description::all(&installed(&cluster, 1, "ca.crt")).count(), 2);
}

/// Runs `install --dry-run` on machine 1, and checks that it changes nothing and shows no key.
async fn dry_run(cluster: &Generated, file: &Path) -> CommandOutput {
    let before = files_below(&cluster.path(".."));
    let ran = cluster.install(1, file, &["--dry-run", "--replace-seal-keys"]).await.unwrap();
    assert!(files_below(&cluster.path("..")) == before, "{ran:#?}");

    let keys = before
        .iter()
        .filter(|(path, _)| path.extension().is_some_and(|it| it == "key" || it == "keys" || it == "token"));
    for (path, content) in keys {
        let mut lines = str::from_utf8(content).unwrap().lines().filter(|line| line.len() > 20);
        assert!(!lines.any(|line| ran.out.contains(line) || ran.err.contains(line)), "{path:?} is shown");
    }
    ran
}

#[tokio::test]
async fn a_preview_changes_no_key_and_copies_neither_the_cas_nor_the_operators() {
    let cluster = generated(THREE_NODES).await;
    let (keys, preview) = (files_below(&cluster.path("keys")), cluster.path("../preview"));
    let options = ["--renew", "--format=1", &format!("--preview={}", preview.display())];
    assert_succeeds(&cluster.generate(&options).await.unwrap(), "Wrote");
    assert!(files_below(&cluster.path("keys")) == keys);
    assert!(!preview.join("config").exists());

    fs::remove_file(cluster.path("keys/ca/ca.key")).unwrap();
    let ca_key = &keys[&cluster.path("keys/ca/ca.key")];
    assert!(files_below(&preview).values().all(|content| content != ca_key));
}

#[tokio::test]
async fn a_dry_run_shows_what_would_change_and_changes_nothing() {
    let cluster = generated(THREE_NODES).await;
    let (first, file) = (clone(&cluster, "first").await.join(cluster.host(1)), cluster.bundle(1));
    let new = dry_run(&cluster, &file).await;
    for text in ["would trust a CA", "would format", " seal.keys, ", "would start", "(dry run)"] {
        assert_succeeds(&new, text);
    }
    assert!(!cluster.root(1).exists());

    assert_succeeds(&install(&cluster, 1, &[]).await, "formatted");
    let same = dry_run(&cluster, &first).await;
    assert_eq!(same.printed(), format!("{}: node 1 of us-central1: unchanged (dry run)\n", cluster.host(1)));

    fs::write(cluster.path("metrics.token"), "a-token-that-reads-the-metrics-of-a-node").unwrap();
    let settings =
        "[regions.us-central1.settings]\nlimits.watches_max = 7\nmonitor.token_file = 'metrics.token'";
    cluster.write_file(&with_issuer(&cluster, "first", settings)).unwrap();
    assert_succeeds(&run_rotate(&cluster, "seal-key add --force").await, "Next:");
    let changed = dry_run(&cluster, &file).await;
    for text in [
        "would change `limits.watches_max` from unset to 7",
        "would need a restart for limits.watches_max",
        "= \"new\"",
        "adds trust in issuer ci",
        "adds trust in a token of `monitor.token_file`",
    ] {
        assert_succeeds(&changed, text);
    }

    assert_succeeds(&install(&cluster, 1, REPLACE).await, "installed");
    assert_fails(&dry_run(&cluster, &first).await, "would remove the new seal key");
    fs::remove_dir_all(cluster.root(1).join("var/lib/pi-region")).unwrap();
    assert_fails(&dry_run(&cluster, &file).await, "may have run before");
}
