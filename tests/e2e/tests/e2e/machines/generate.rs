//! `pi-region generate` and `install` with running servers: lost disks, old files, renewal, and a
//! region that was set up by hand. `generate/files.rs` has the tests that need no server.

mod abandon;
mod certificates;
mod closed_output;
mod edits;
mod files;
mod first_operator;
mod outdated;
mod public;
mod rotate;
mod settings;

use std::fs;
use std::io::Write as _;

use pi_e2e::command::{path_with_programs, succeed};
use pi_e2e::files::files_below;
use pi_e2e::generated::{GATEWAY, ONE_NODE, THREE_NODES};
use pi_e2e::{CommandOutput, Exit, Generated, Pi, US, eventually};

use super::phrases::{FORMATTED, NEEDS_RESTART};

const NODES: [u8; 3] = [1, 2, 3];

#[track_caller]
fn assert_ends(ran: &CommandOutput, code: Exit, text: &str) {
    assert!(ran.code == code && (ran.out.contains(text) || ran.err.contains(text)), "{text}: {ran:#?}");
}

#[track_caller]
fn assert_succeeds(ran: &CommandOutput, text: &str) {
    assert_ends(ran, Exit::Success, text);
}

#[track_caller]
fn assert_fails(ran: &CommandOutput, text: &str) {
    assert_ends(ran, Exit::Error, text);
}

async fn generated(region: &str) -> Generated {
    let cluster = Generated::empty().unwrap();
    cluster.write_file(region).unwrap();
    assert_succeeds(&cluster.generate(&["--new"]).await.unwrap(), "Keep a copy of keys");
    cluster
}

/// Expects a refusal that changes no file of the operator.
async fn assert_refused(cluster: &Generated, options: &[&str], text: &str) {
    let before = files_below(&cluster.path(""));
    assert_fails(&cluster.generate(options).await.unwrap(), text);
    assert!(files_below(&cluster.path("")) == before, "files changed: {text}");
}

async fn run_rotate(cluster: &Generated, line: &str) -> CommandOutput {
    cluster.pi_region(&Vec::from_iter(format!("rotate {line} cluster.toml").split(' '))).await.unwrap()
}

/// Installs a machine's current file.
async fn install(cluster: &Generated, machine: u8, options: &[&str]) -> CommandOutput {
    cluster.install(machine, &cluster.bundle(machine), options).await.unwrap()
}

async fn try_create(pi: &Pi, name: &str, timeout: &str) -> CommandOutput {
    let login = ["--docker-server=r.example.com", "--docker-username=bob", "--docker-password=pw-of-test"];
    pi.run(&[&["secret", "create", name, "--request-timeout", timeout], &login[..]].concat()).await.unwrap()
}

async fn create(pi: &Pi, name: &str) {
    assert_succeeds(&try_create(pi, name, "60s").await, name);
}

async fn await_readable(pi: &Pi, name: &str) {
    let reads = || async {
        let ran = pi.run(&["secret", "get", name, "--reveal"]).await.unwrap();
        ran.out.contains("pw-of-test").then_some(())
    };
    eventually(&format!("{name} can be read"), reads).await.unwrap();
}

fn marker(cluster: &Generated, machine: u8) -> Option<String> {
    fs::read_to_string(cluster.root(machine).join("var/lib/pi-region/marker.json")).ok()
}

/// Has the effect of waiting a day.
async fn end_format_window(cluster: &Generated) {
    for id in NODES {
        fs::write(cluster.path(&format!("keys/regions/{US}/{id}.format-until")), "2020-01-01T00:00:00Z")
            .unwrap();
    }
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Wrote hosts/");
}

#[tokio::test]
async fn a_reinstall_keeps_the_data_and_empty_disks_are_not_formatted_after_a_day() {
    let mut cluster = Generated::formed().await.unwrap();
    let alice = cluster.tenant("alice").await;
    create(&alice, "first").await;

    // Only the data directories survive, and the nodes could still be formatted.
    for machine in NODES {
        cluster.stop(machine);
        fs::remove_dir_all(cluster.root(machine).join("etc")).unwrap();
    }
    let markers = NODES.map(|machine| marker(&cluster, machine).unwrap());
    cluster.roll_out(&[]).await.unwrap();
    await_readable(&alice, "first").await;
    assert_eq!(NODES.map(|machine| marker(&cluster, machine).unwrap()), markers);

    let backup = cluster.path("us.pibackup").display().to_string();
    cluster.operator().ok(&["cluster", "backup", "--output", &backup]).await;
    end_format_window(&cluster).await;
    for machine in NODES {
        cluster.wipe(machine).unwrap();
        assert_fails(&install(&cluster, machine, &[]).await, "`pi cluster restore -f FILE");
        assert_eq!(marker(&cluster, machine), None);
    }

    // The refused installation left what a restore needs.
    let config = cluster.root(1).join("etc/pi-region.toml").display().to_string();
    assert_succeeds(
        &cluster.pi_region(&["restore", "--config", &config, &backup]).await.unwrap(),
        "restored",
    );
    cluster.roll_out(&["--format", "2", "--format", "us-central1/3"]).await.unwrap();
    await_readable(&alice, "first").await;
}

#[tokio::test]
async fn a_node_that_is_formatted_again_on_its_first_day_never_counts_towards_a_majority() {
    let mut cluster = Generated::formed().await.unwrap();
    let alice = cluster.tenant("alice").await;

    // Only the nodes 1 and 2 have this write.
    cluster.stop(3);
    create(&alice, "acknowledged").await;

    // A machine that remembers its installation does not format twice.
    cluster.stop(2);
    fs::remove_dir_all(cluster.root(2).join("var/lib/pi-region")).unwrap();
    assert_fails(&install(&cluster, 2, &[]).await, "add 2 to `removed`");

    cluster.wipe(2).unwrap();
    assert_succeeds(&install(&cluster, 2, &[]).await, FORMATTED);
    cluster.stop(1);
    cluster.start(2).await.unwrap();
    cluster.start(3).await.unwrap();
    let reports_the_loss = || async {
        let status = cluster.operator().run(&["cluster", "status"]).await.unwrap();
        status.printed().contains("DATA_LOST").then_some(())
    };
    eventually("the status reports the lost data", reports_the_loss).await.unwrap();
    assert_ne!(try_create(&alice, "without-majority", "5s").await.code, Exit::Success);

    cluster.start(1).await.unwrap();
    await_readable(&alice, "acknowledged").await;
}

#[tokio::test]
async fn an_old_file_does_not_undo_the_rotation_of_a_seal_key() {
    const NEW_KEY: &str = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=";
    /// The start of the key's SHA-256.
    const NEW_ID: &str = "4bb06f8e4e3a7715";
    let polls = format!("{ONE_NODE}\nsettings.seal = {{ poll_ms = 200, poll_failing_ms = 200 }}");
    let mut cluster = Generated::started(&polls).await.unwrap();
    cluster.form().await.unwrap();
    let alice = cluster.tenant("alice").await;
    create(&alice, "first").await;

    // The three steps of a rotation.
    let path = cluster.path(&format!("keys/regions/{US}/seal.keys"));
    let old_key = fs::read_to_string(&path).unwrap().lines().last().unwrap().to_owned();
    for keys in [format!("{old_key}\n{NEW_KEY}"), format!("{NEW_KEY}\n{old_key}"), NEW_KEY.to_owned()] {
        if keys == NEW_KEY {
            let is_rewrapped = || async {
                let shown = cluster.operator().run(&["cluster", "keys"]).await.unwrap().out;
                shown.contains(NEW_ID).then_some(())
            };
            eventually("the seed is wrapped under the new key", is_rewrapped).await.unwrap();
        }
        fs::write(&path, format!("pi-secrets-keys-v1\n{keys}\n")).unwrap();
        assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Wrote hosts/");
        assert_succeeds(&install(&cluster, 1, &["--replace-seal-keys"]).await, "installed");
    }

    // The files come from an outdated copy of `keys`.
    fs::write(&path, format!("pi-secrets-keys-v1\n{old_key}\n")).unwrap();
    assert_succeeds(&cluster.generate(&[]).await.unwrap(), "Wrote hosts/");
    assert_succeeds(&install(&cluster, 1, &[]).await, "which has other keys");
    assert_fails(&install(&cluster, 1, &["--replace-seal-keys"]).await, NEW_ID);
    cluster.stop(1);
    cluster.start(1).await.unwrap();
    await_readable(&alice, "first").await;
}

/// The commands of a production guide without a cluster file. `$1` is the network.
const BY_HAND: &str = r#"
mkdir pi-keys && cd pi-keys
pi-region cert ca --cluster pi --dir ca
pi-region seal key-file seal.keys
pi-region audit names-key audit-names.key
pi credential create root --operator --offline --output root.yaml >operator.toml
tls() { printf '[%s]\nca = "%s/ca.crt"\ncertificate = "%s.crt"\nkey = "%s.key"\n' tls $1 $1/$2 $1/$2 monitor $1 $1/$2 $1/$2; }

for id in 1 2 3; do
    root=$2/machine-$id
    mkdir -p node-$id/pi-region $root/etc $root/var/backups/pi-region
    pi-region cert node --region us-central1 --node-id $id --ca ca --out node-$id/pi-region
    cp ca/ca.crt seal.keys audit-names.key node-$id/pi-region/
    cat - operator.toml >node-$id/pi-region.toml <<END
cluster = "pi"
region = "us-central1"
node_id = $id
data_dir = "$root/var/lib/pi-region"
client_listen = "$1.$id:7101"
raft_listen = "$1.$id:7102"
monitor_listen = "$1.$id:7103"
seal = { provider = "key-file", path = "$root/etc/pi-region/seal.keys" }
audit.names_key = "$root/etc/pi-region/audit-names.key"
backup.dir = "$root/var/backups/pi-region"
limits.watches_max = 99
$(tls $root/etc/pi-region us-central1-$id)
END
    cp -a node-$id/* $root/etc/
    pi-region init --config $root/etc/pi-region.toml
done

root=$2/machine-100
mkdir -p gateway/pi-gateway $root/etc
pi-region cert gateway --name gw-1 --san $1.100 --san pi.example.com --ca ca --out gateway/pi-gateway
cp ca/ca.crt gateway/pi-gateway/
cat >gateway/pi-gateway.toml <<END
listen = "$1.100:7100"
monitor_listen = "$1.100:7104"
regions = [{ name = "us-central1", seeds = ["$1.1:7101", "$1.2:7101", "$1.3:7101"] }]
$(tls $root/etc/pi-gateway gateway-gw-1)
END
cp -a gateway/* $root/etc/

export PI_CONFIG=$PWD/../config
pi config set-cluster pi --server $1.100:7100 --certificate-authority ca/ca.crt
pi config set-credentials root --from-file root.yaml
pi config set-context operator --cluster pi --user root --region us-central1
pi config use-context operator --operator
"#;

async fn set_up_by_hand() -> Generated {
    let mut cluster = Generated::empty().unwrap();
    let mut script = std::process::Command::new("sh");
    script
        .args(["-ec", BY_HAND, "sh", cluster.host(1).strip_suffix(".1").unwrap()])
        .arg(cluster.root(1).parent().unwrap());
    succeed(script.current_dir(cluster.path("")).env("PATH", path_with_programs()));

    for machine in [1, 2, 3, GATEWAY] {
        cluster.start(machine).await.unwrap();
    }
    cluster.form().await.unwrap();
    fs::remove_file(cluster.path("config")).unwrap();
    cluster
}

#[tokio::test]
async fn a_region_that_was_set_up_by_hand_moves_to_the_file_and_is_renewed_without_a_restart() {
    let mut cluster = set_up_by_hand().await;
    let import = ["--import", "pi-keys"];
    cluster.write_file(THREE_NODES).unwrap();
    assert_fails(&cluster.generate(&import).await.unwrap(), "gateway_names = [\"pi.example.com\"]");
    let text = format!("gateway_names = ['pi.example.com']\n{}", fs::read_to_string(cluster.file()).unwrap());
    fs::write(cluster.file(), text).unwrap();
    assert_succeeds(&cluster.generate(&import).await.unwrap(), "Wrote config");
    let alice = cluster.tenant("alice").await;
    create(&alice, "before").await;

    // The refusal names the setting that the cluster file lacks.
    assert_fails(&install(&cluster, 1, &[]).await, "differs in limits.watches_max.");
    let mut file = fs::File::options().append(true).open(cluster.file()).unwrap();
    writeln!(file, "settings.limits.watches_max = 99").unwrap();
    assert_succeeds(&cluster.generate(&import).await.unwrap(), "Wrote hosts/");
    for machine in [1, 2, 3, GATEWAY] {
        assert_fails(&install(&cluster, machine, &[]).await, "The new one has the same settings");
        let taken = install(&cluster, machine, &["--take-over"]).await;
        assert!(taken.out.ends_with(": installed\n") && taken.err.lines().count() == 1, "{taken:#?}");
        assert!(taken.err.contains("--take-over overrides the check"), "{taken:#?}");
    }
    assert!(cluster.root(1).join("etc/pi-region.toml.by-hand").exists());

    let key = fs::read(cluster.root(1).join("etc/pi-region/us-central1-1.key")).unwrap();
    cluster.roll_out(&["--renew"]).await.unwrap();
    for machine in [1, 2, 3, GATEWAY] {
        cluster.await_logged(machine, "reloaded the TLS certificates").await;
        cluster.await_logged(machine, "configuration reloaded").await;
        assert!(!cluster.log(machine).contains(NEEDS_RESTART), "{}", cluster.log(machine));
    }
    assert_eq!(fs::read(cluster.root(1).join("etc/pi-region/us-central1-1.key")).unwrap(), key);
    create(&alice, "after").await;

    // An imported node has run before.
    cluster.wipe(3).unwrap();
    assert_fails(&install(&cluster, 3, &[]).await, "may have run before");
    await_readable(&alice, "before").await;
}
