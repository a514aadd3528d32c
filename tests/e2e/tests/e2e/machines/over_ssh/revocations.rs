//! `pi cluster restore` gives back no access that was taken away after the backup.

use std::fs;

use pi_e2e::files::{files_below, paths_below};
use pi_e2e::generated::GATEWAY;
use pi_e2e::ssh::{Fault, Machines};
use pi_e2e::{Exit, Pi, US, assert_has};
use pi_seal::kms::fake::FakePlugin;
use serde_json::Value;

use super::{CONFIRMED, assert_changes_nothing, back_up, create, formed, run, run_with, secrets};

const OLD: &str = "nodes = { 1 = '@1' }";
const NEW: &str = "nodes = { 2 = '@1' }\nremoved = [1]";
const REVIEW: &str = "may not have found every revocation";
const DISABLED: &str = "is disabled";

/// Creates a credential in every region, and returns its holder's `pi`.
async fn holder(machines: &Machines, name: &str, options: &str) -> Pi {
    let file = machines.cluster.path(&format!("../{name}.yaml"));
    let line = format!("credential create {name} {options} --output {}", file.display());
    machines.cluster.operator().patient().line(&line, Exit::Success).await;
    Pi::with_config(file).patient()
}

async fn reader(machines: &Machines, name: &str) -> Pi {
    holder(machines, name, "--tenant alice --role read,access").await
}

async fn assert_disabled(holder: &Pi) {
    assert_has(&holder.line("auth whoami -r us-central1", Exit::Error).await, &[DISABLED]);
}

async fn assert_only_lists(holder: &Pi) {
    holder.line("secret list -r us-central1", Exit::Success).await;
    assert_has(
        &holder.line("secret get first --reveal -r us-central1", Exit::Error).await,
        &["permission denied"],
    );
}

async fn active_seed(operator: &Pi) -> Value {
    operator.json(&["cluster", "keys", "-r", US]).await["regions"][0]["activeSeed"].clone()
}

/// The changes that the audit trail on machine 1 ascribes to a restore, sorted.
fn audited_changes(machines: &Machines) -> Vec<String> {
    let trail = files_below(&machines.cluster.root(1).join("var/lib/pi-region/audit"));
    let text: String = trail.values().map(|bytes| String::from_utf8_lossy(bytes)).collect();
    let records = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());

    let restored =
        records.filter(|it| it["detail"]["from"] == "a restore" && it["resource"]["credential"].is_string());
    let mut changes = Vec::from_iter(restored.map(|it| it["detail"]["change"].as_str().unwrap().to_owned()));
    changes.sort();
    changes
}

#[tokio::test]
async fn a_restore_keeps_a_revocation_between_its_saved_backup_and_the_stop() {
    let Some((machines, _)) = formed(OLD).await else { return };
    let (cluster, operator) = (&machines.cluster, machines.cluster.operator().patient());
    let leaked = reader(&machines, "leaked").await;
    back_up(&machines, "us.pibackup").await;
    cluster.write_file(NEW).unwrap();

    // The login that stops the node waits from the first saved backup until the second.
    let (state, waiting) = (cluster.path("../state"), cluster.path("../waiting"));
    let saved = format!("ls {}/pi/before-restore/*/*.pibackup 2>/dev/null", state.display());
    let wait = format!("while [ $({saved} | wc -l) = 1 ]; do touch {}; sleep 0.1; done", waiting.display());
    let _fault = machines.inject(1, Fault::Profile(&wait));

    let revoke = async {
        pi_dev::eventually("the restore waits", || async { waiting.exists().then_some(()) }).await.unwrap();
        operator.line("credential disable alice:leaked", Exit::Success).await;
    };
    let variables = [("XDG_STATE_HOME", state.as_path())];
    let (printed, ()) = tokio::join!(run_with(&machines, CONFIRMED, &variables, Exit::Success), revoke);
    assert_has(&printed, &["(alice:leaked) comes back disabled"]);
    assert_disabled(&leaked).await;
}

#[tokio::test]
async fn a_restore_keeps_later_revocations_also_if_it_is_interrupted() {
    let Some((machines, alice)) = formed(OLD).await else { return };
    let (cluster, first) = (&machines.cluster, machines.cluster.operator().patient());
    let leaked = reader(&machines, "leaked").await;
    let deleted = reader(&machines, "deleted").await;
    let reduced = reader(&machines, "reduced").await;
    let backups_seed = active_seed(&first).await;
    back_up(&machines, "us.pibackup").await;

    let late = reader(&machines, "late").await;
    let bob = holder(&machines, "bob", "--operator").await;
    for change in
        ["disable alice:leaked alice:late", "delete alice:deleted", "set-roles alice:reduced --role read"]
    {
        bob.line(&format!("credential {change}"), Exit::Success).await;
    }
    bob.line("credential disable operator", Exit::Success).await;

    // The first run ends after the old node has stopped, so only its saved backup is left.
    cluster.write_file(NEW).unwrap();
    let as_bob = format!("{CONFIRMED} --config ../bob.yaml");
    let temporary = cluster.path("../temporary");
    fs::create_dir(&temporary).unwrap();
    let fault = machines.inject(1, Fault::DisconnectsAt("pi-region restore"));
    let printed = run_with(&machines, &as_bob, &[("TMPDIR", &temporary)], Exit::Partial).await;
    assert_has(&printed, &["(alice:leaked) comes back disabled", "the old nodes are stopped"]);
    assert_eq!(paths_below(&temporary), [] as [std::path::PathBuf; 0]);
    drop(fault);

    // `config` has the revoked operator.
    let refused = machines.run(&format!("{CONFIRMED} --wait 5m")).await;
    assert_has(
        &refused.err,
        &["was disabled or deleted, so the restored region would refuse it", "--config"],
    );

    let use_leaked_key = async {
        loop {
            let ran = leaked.run(&["secret", "list", "-r", US]).await.unwrap();
            assert_ne!(ran.code, Exit::Success, "{ran:#?}");
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    let printed = tokio::select! {
        printed = run(&machines, &as_bob, Exit::Success) => printed,
        never = use_leaked_key => never,
    };

    assert_eq!(secrets(&alice).await, ["first"]);
    for revoked in [&leaked, &deleted, &late, &first] {
        assert_disabled(revoked).await;
    }
    assert_only_lists(&reduced).await;
    let (disabled, fewer) =
        ("comes back disabled", "comes back enabled, with roles read. It had roles read,access");
    assert_eq!(
        audited_changes(&machines),
        [disabled, disabled, disabled, fewer, "is added disabled", "is added enabled"]
    );
    let new_seed = active_seed(&bob).await;
    assert_ne!(new_seed, backups_seed);

    // The printed command undoes the revocations, and a repeated restore changes nothing.
    let enable = printed.split('`').find(|it| it.contains("credential enable")).expect(&printed);
    bob.line(
        &enable[enable.find("credential enable").unwrap()..].replace(" --config ../bob.yaml", ""),
        Exit::Success,
    )
    .await;
    run(&machines, &as_bob, Exit::Success).await;
    deleted.line("secret list -r us-central1", Exit::Success).await;
    assert_disabled(&late).await;
    assert_eq!(active_seed(&bob).await, new_seed);
}

#[tokio::test]
async fn a_region_with_a_leader_is_replaced_without_its_backup_only_by_force() {
    let Some((machines, alice)) = formed(OLD).await else { return };
    let cluster = &machines.cluster;
    let deleted = reader(&machines, "deleted").await;
    back_up(&machines, "us.pibackup").await;
    create(&alice, "later").await;
    cluster.operator().patient().line("credential delete alice:deleted", Exit::Success).await;

    cluster.write_file(NEW).unwrap();
    machines.systemctl(GATEWAY, "stop pi-gateway");
    assert_has(
        &assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await,
        &["no gateway reaches it", "--force"],
    );
    machines.systemctl(GATEWAY, "start pi-gateway");
    assert_eq!(secrets(&alice).await, ["first", "later"]);

    let no_directory = cluster.path("us.pibackup");
    let unwritable = [("XDG_STATE_HOME", no_directory.as_path())];
    let printed = run_with(&machines, CONFIRMED, &unwritable, Exit::Partial).await;
    assert_has(&printed, &["no backup of it can be saved", "XDG_STATE_HOME", "--force", "may work again"]);
    assert_eq!(secrets(&alice).await, ["first", "later"]);

    // The region can still list its credentials.
    let printed = run_with(&machines, &format!("{CONFIRMED} --force"), &unwritable, Exit::Success).await;
    assert_has(&printed, &["only an earlier backup can undo this restore", REVIEW]);
    assert_eq!(secrets(&alice).await, ["first"]);
    assert_disabled(&deleted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_region_with_a_kms_gets_the_revocations_of_another_region() {
    let dir = tempfile::tempdir().unwrap();
    let kms = FakePlugin::start(&dir.path().join("kms.sock"));
    let rest = format!(
        "settings.seal = {{ provider = 'kms-v2', endpoint = '{}' }}\n[regions.eu-west1]\nnodes = {{ 1 = '@2' }}",
        kms.endpoint()
    );
    let Some((machines, alice)) = formed(&format!("{OLD}\n{rest}")).await else { return };
    let (cluster, operator) = (&machines.cluster, machines.cluster.operator().patient());
    let in_both = "--tenant alice --role read,access -r us-central1,eu-west1";
    let leaked = holder(&machines, "leaked", in_both).await;
    let reduced = holder(&machines, "reduced", in_both).await;
    let backups_seed = active_seed(&operator).await;
    let backup = format!("cluster backup -r us-central1 --output {}", cluster.path("us.pibackup").display());
    operator.line(&backup, Exit::Success).await;
    for change in ["disable alice:leaked", "set-roles alice:reduced --role read"] {
        operator.line(&format!("credential {change}"), Exit::Success).await;
    }

    machines.systemctl(1, "stop pi-region");
    fs::remove_dir_all(cluster.root(1)).unwrap();
    cluster.write_file(&format!("{NEW}\n{rest}")).unwrap();
    assert_has(&run(&machines, CONFIRMED, Exit::Success).await, &[REVIEW]);

    // The other region has never had the credential of alice.
    assert_eq!(secrets(&alice).await, ["first"]);
    assert_disabled(&leaked).await;
    assert_only_lists(&reduced).await;
    assert_ne!(active_seed(&operator).await, backups_seed);
}
