//! The rehearsal of `pi cluster restore`, and `--drill`: no obstacle stops a serving region.

use std::fs;

use pi_e2e::files::paths_below;
use pi_e2e::generated::{ONE_NODE, THREE_NODES};
use pi_e2e::ssh::{Fault, Machines};
use pi_e2e::{Exit, assert_has};
use pi_seal::kms::fake::FakePlugin;
use pi_test_support::tmpfs::Tmpfs;

use super::{CONFIRMED, assert_changes_nothing, back_up, create, formed, node_pids, run, secrets};

const DRILL: &str = "restore -r us-central1 us.pibackup --drill";
const DRY_RUN: &str = "restore -r us-central1 us.pibackup --dry-run";
const SAME_MACHINES: &str = "nodes = { 4 = '@1', 5 = '@2', 6 = '@3' }\nremoved = [1, 2, 3]";
const STOPPED_FIRST: &str = "nodes = { 4 = '@3', 5 = '@2', 6 = '@1' }\nremoved = [1, 2, 3]";
const NEW_MACHINE: &str = "nodes = { 4 = '@4' }\nremoved = [1, 2, 3]";
const NO_CHANGE: &str = "nothing was changed";

/// Lets a machine answer like a release without the rehearsal.
const CANNOT_REHEARSE: &str = "if [[ $SSH_ORIGINAL_COMMAND = *--rehearse* ]]; then \
     echo \"error: unexpected argument '--rehearse' found\" >&2; exit 2; fi";

fn assert_no_scratch(machines: &Machines, machine: u8) {
    let paths = paths_below(&machines.cluster.root(machine));
    assert!(!paths.iter().any(|path| path.to_string_lossy().contains("rehearsal")), "{paths:?}");
}

#[tokio::test]
async fn a_drill_opens_every_payload_without_the_key_of_the_ca_and_changes_nothing() {
    let Some((machines, alice)) = formed(ONE_NODE).await else { return };
    let cluster = &machines.cluster;
    for name in ["second", "deleted"] {
        create(&alice, name).await;
    }
    alice.line("secret delete deleted", Exit::Success).await;
    back_up(&machines, "us.pibackup").await;
    fs::remove_file(cluster.path("keys/ca/ca.key")).unwrap();

    // A colleague's dry run is under way, and an earlier drill was killed.
    let killed = cluster.root(1).join("var/lib/pi-region/.set-aside/pi-rehearsal-killed");
    for dir in [cluster.path("hosts/.dry-run"), killed] {
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("file"), "").unwrap();
    }

    let login = machines.inject(1, Fault::Profile("printf Welcome; export TMPDIR=/absent"));
    let printed = assert_changes_nothing(&machines, DRILL, Exit::Success).await;
    assert_has(&printed, &["Its data is ", "drill passed: opened 2 secret(s) and 1 earlier payload(s) in "]);
    assert_no_scratch(&machines, 1);
    drop(login);

    let _old = machines.inject(1, Fault::Profile(CANNOT_REHEARSE));
    assert_has(&assert_changes_nothing(&machines, DRILL, Exit::Error).await, &["too old for this command"]);
}

#[tokio::test]
async fn an_obstacle_on_a_machine_leaves_the_region_serving() {
    let Some((machines, _)) = formed(ONE_NODE).await else { return };
    let cluster = &machines.cluster;
    back_up(&machines, "us.pibackup").await;

    let disk = Tmpfs::of(30).unwrap();
    let full_disk = format!("settings.data_dir = {:?}", disk.path());
    let failed = format!("error: {}: the rehearsal failed", cluster.host(1));
    for (obstacle, command, cause) in [
        ("monitor_port = 7122", DRY_RUN, "another program listens"),
        (&full_disk, CONFIRMED, "30 MiB free, but needs"),
        ("settings.audit.dir = '/proc/sys'", CONFIRMED, "cannot write to /proc/sys"),
    ] {
        cluster.write_file(&format!("nodes.2 = {{ host = '@1', {obstacle} }}\nremoved = [1]")).unwrap();
        assert_has(&assert_changes_nothing(&machines, command, Exit::Error).await, &[&failed, cause]);
        assert_no_scratch(&machines, 1);
    }
}

#[tokio::test]
async fn a_broken_machine_stops_no_node_that_the_region_needs_and_blocks_no_repair() {
    let Some((machines, alice)) = formed(THREE_NODES).await else { return };
    let cluster = &machines.cluster;
    back_up(&machines, "us.pibackup").await;
    create(&alice, "later").await;

    cluster.write_file(SAME_MACHINES).unwrap();
    let mounted =
        r#"SSH_ORIGINAL_COMMAND="mount -t tmpfs none /var/lib/pi-region/audit; $SSH_ORIGINAL_COMMAND""#;
    let fault = machines.inject(2, Fault::Profile(mounted));
    let refusal = assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await;
    assert_has(&refusal.to_lowercase(), &["audit is a mount point", NO_CHANGE]);
    drop(fault);

    // Only a start shows that the unit is broken. The region needs both of its running nodes.
    machines.systemctl(3, "stop pi-region");
    assert_eq!(secrets(&alice).await, ["first", "later"]);
    assert_has(
        &run(&machines, DRY_RUN, Exit::Success).await,
        &["stops with node 1", "give the lowest new id"],
    );
    let before = node_pids(&machines);
    for (file, machine) in [(NEW_MACHINE, 4), (STOPPED_FIRST, 3)] {
        cluster.write_file(file).unwrap();
        let _broken = machines.inject(machine, Fault::ServersCrash);
        for _ in 0..2 {
            let printed = run(&machines, CONFIRMED, Exit::Partial).await;
            assert!(!printed.to_lowercase().contains(NO_CHANGE), "{printed}");
            assert_eq!(node_pids(&machines), before);
            assert_eq!(secrets(&alice).await, ["first", "later"]);
        }
    }

    for machine in [1, 2] {
        machines.systemctl(machine, "stop pi-region");
    }
    let old = machines.inject(1, Fault::Profile(CANNOT_REHEARSE));
    assert_has(&run(&machines, CONFIRMED, Exit::Error).await, &["too old", "No node was stopped"]);
    drop(old);

    let _failing = machines.inject(2, Fault::DisconnectsAt("--rehearse"));
    assert_has(&run(&machines, CONFIRMED, Exit::Success).await, &["so the restore may fail too"]);
    assert_eq!(secrets(&alice).await, ["first"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_machine_must_open_the_backup_with_its_kms() {
    const NEW: &str = "nodes = { 2 = '@4' }\nremoved = [1]";
    const FOR_WRONG_KEY: &str = "choose another backup";

    let dir = tempfile::tempdir().unwrap();
    let kms = FakePlugin::start(&dir.path().join("kms.sock"));
    let seal = |endpoint: &str| format!("settings.seal = {{ provider = 'kms-v2', endpoint = '{endpoint}' }}");
    let Some((machines, _)) = formed(&format!("{ONE_NODE}\n{}", seal(&kms.endpoint()))).await else { return };
    let cluster = &machines.cluster;
    back_up(&machines, "us.pibackup").await;
    assert_has(&assert_changes_nothing(&machines, DRILL, Exit::Success).await, &["opened 1 secret(s)"]);

    cluster.write_file(&format!("{NEW}\n{}", seal("unix:///absent.sock"))).unwrap();
    assert_has(
        &assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await,
        &["check its plugin on this machine"],
    );

    cluster.write_file(&format!("{NEW}\n{}", seal(&kms.endpoint()))).unwrap();
    kms.behave(|it| it.keys = vec!["key-2".to_owned()]);
    let wrong_key = "the key cannot open 1 of";
    assert_has(&assert_changes_nothing(&machines, DRILL, Exit::Error).await, &[wrong_key]);
    assert_has(&assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await, &[wrong_key, FOR_WRONG_KEY]);

    kms.behave(|it| it.slow_key = Some("key-1".to_owned()));
    let printed = assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await;
    assert!(printed.contains("seal.timeout_ms") && !printed.contains(FOR_WRONG_KEY), "{printed}");

    kms.behave(|it| it.refuse = Some((tonic::Code::Unavailable, "down".to_owned())));
    assert_has(
        &assert_changes_nothing(&machines, DRILL, Exit::Error).await,
        &["cannot check whether the key opens"],
    );
    assert_has(
        &assert_changes_nothing(&machines, DRY_RUN, Exit::Success).await,
        &["the rehearsal opened no payload"],
    );
    assert!(!cluster.root(4).join("var/lib").exists());
}
