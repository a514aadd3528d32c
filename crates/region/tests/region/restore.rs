//! `pi-region restore` and `pi-region backup verify`: the check of the key, the age of the data,
//! and the list of what comes back.

use std::fs::File;
use std::io::Write as _;
use std::process::Stdio;

use jiff::Timestamp;
use pi_client::CallOptions;
use pi_client::secrets::GetRequest;
use pi_node::config::Identity;
use pi_node::parsers::backup::{self, Backup, Confirmation, Origin};
use pi_raft::store::Store as _;
use pi_seal::kms::fake::FakePlugin;
use pi_storage::memory::MemoryStore;
use pi_test_support::Exit;
use tonic::Code;

use crate::support::{Machine, REGION};

const RESTORE: &str = "restore --config node.toml backup";

/// Takes a backup of one secret on `source`. Returns a new machine that has it as `backup`.
async fn with_backup_of(source: &Machine) -> Machine {
    let node = source.form(None).await;
    node.create("db").await;
    let bytes = node.backup().await;
    node.stop().await;

    let machine = Machine::new();
    std::fs::write(machine.path("backup"), bytes).unwrap();
    machine
}

/// Writes the machine's backup again, as a node of `cluster` would at `time` with the same data.
/// Returns the time of the data's last change.
fn take_again(machine: &Machine, cluster: &str, time: Timestamp, confirmation: Confirmation) -> Timestamp {
    let store = MemoryStore::new();
    let mut receiver = store.receive().unwrap();
    let first = Backup::open(File::open(machine.path("backup")).unwrap()).unwrap();
    let about = first.pairs(&mut |key, value| receiver.put(key, value)).unwrap();
    let manifest = about.manifest;
    store.install(receiver.finish(manifest.meta, manifest.keys, manifest.digest).unwrap()).unwrap();

    let identity =
        Identity { cluster: cluster.parse().unwrap(), region: REGION.parse().unwrap(), node_id: 1 };
    let origin =
        Origin { identity: &identity, group: about.group, time_ms: time.as_millisecond(), confirmation };
    let mut file = File::create(machine.path("backup")).unwrap();
    backup::write(&*store.freeze().unwrap(), &origin, &mut file).unwrap();

    let last_change_ms = pi_state::Header::read(&*store.reader()).unwrap().log_time_ms;
    Timestamp::from_millisecond(last_change_ms).unwrap()
}

#[tokio::test]
async fn verify_and_restore_show_the_age_of_the_data() {
    let source = Machine::new();
    let machine = with_backup_of(&source).await;
    std::fs::copy(source.path("seal-keys"), machine.path("seal-keys")).unwrap();
    let taken: Timestamp = "2100-01-01T00:00:00Z".parse().unwrap();

    for confirmation in [Confirmation::Confirmed, Confirmation::Unknown, Confirmation::Unconfirmed] {
        let last_change = take_again(&machine, "pi", taken, confirmation);
        let time = if confirmation == Confirmation::Confirmed { taken } else { last_change };
        let warning = format!("Warning: the backup may be out of date: its last change is from {time}.");

        for (line, age) in [
            ("backup verify backup", format!("backup: has every change up to {time}\n")),
            (
                "backup verify backup --key-file seal-keys",
                format!("backup: has every change up to {time}\nbackup: the key opens the backup\n"),
            ),
            (&*format!("{RESTORE} --dry-run"), format!("A restore undoes every change after {time},")),
        ] {
            let ran = machine.command(line).output().unwrap();
            let [out, err] = [ran.stdout, ran.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
            let is_doubted = confirmation == Confirmation::Unconfirmed && line.contains("verify");
            assert_eq!(ran.status.code(), Some(if is_doubted { 3 } else { 0 }), "{line}: {out}{err}");
            assert!(out.contains(&age), "{line}: {out}{err}");
            let warns = out.contains(&warning) || err.contains(&warning);
            assert_eq!(warns, confirmation == Confirmation::Unconfirmed, "{line}: {out}{err}");
        }
    }

    // An unconfirmed backup may be all that is left of a region.
    machine.assert_run(RESTORE, Exit::Success, "Warning: the backup may be out of date");
    let node = machine.serve(None).await;
    node.create("after").await;
    node.acme
        .get(GetRequest { name: "db".into(), ..Default::default() }, CallOptions::default())
        .await
        .unwrap();
    node.stop().await;
}

#[tokio::test]
async fn only_a_later_confirmed_backup_makes_up_for_an_unconfirmed_one() {
    let machine = with_backup_of(&Machine::new()).await;
    std::fs::create_dir(machine.path("all")).unwrap();

    for (year, confirmation, code) in [
        (2102, Confirmation::Unconfirmed, Exit::Partial),
        (2101, Confirmation::Confirmed, Exit::Partial),
        (2103, Confirmation::Unknown, Exit::Partial),
        (2104, Confirmation::Confirmed, Exit::Success),
    ] {
        take_again(&machine, "pi", format!("{year}-01-01T00:00:00Z").parse().unwrap(), confirmation);
        std::fs::copy(machine.path("backup"), machine.path(&format!("all/{year}.pibackup"))).unwrap();
        machine.assert_run("backup verify all", code, "backup(s) verified");
    }
}

#[tokio::test]
async fn a_restore_counts_the_payloads_that_do_not_open() {
    let source = Machine::new();
    let machine = with_backup_of(&source).await;
    std::fs::copy(source.path("seal-keys"), machine.path("seal-keys")).unwrap();

    // Under another cluster's name, the seed opens, but no payload does.
    take_again(&machine, "other", "2100-01-01T00:00:00Z".parse().unwrap(), Confirmation::Confirmed);
    let config = std::fs::read_to_string(machine.path("node.toml")).unwrap();
    std::fs::write(machine.path("node.toml"), config.replace("'pi'", "'other'")).unwrap();

    machine.assert_run(RESTORE, Exit::Success, "Warning: 1 payload(s) are damaged");
}

#[tokio::test]
async fn verify_checks_every_backup_in_a_directory_and_fails_without_one() {
    let source = Machine::new();
    let machine = with_backup_of(&source).await;
    std::fs::copy(source.path("seal-keys"), machine.path("right")).unwrap();
    let backup = std::fs::read(machine.path("backup")).unwrap();
    let write = |name: &str, bytes: &[u8]| std::fs::write(machine.path("all").join(name), bytes).unwrap();

    // A killed download leaves such a file.
    std::fs::create_dir(machine.path("all")).unwrap();
    write("us-central1.partial-1", &backup);
    // A Mac puts the attributes of b.pibackup into such a file.
    write("._b.pibackup", b"attributes");
    machine.assert_fails("backup verify all", "all has no file whose name ends with .pibackup");

    write("b.pibackup", &backup);
    machine.assert_run("backup verify all", Exit::Success, "all: 1 backup(s) verified");
    machine.assert_run("backup verify all --key-file right", Exit::Success, "all/b.pibackup: the key opens");
    machine
        .assert_fails("backup verify all --config node.toml", "all/b.pibackup is undamaged: the key cannot");

    write("a.pibackup", &backup[..backup.len() - 1]);
    for part in ["all/a.pibackup: ", "all/b.pibackup: good: ", "1 of 2 backup(s) in all failed the check"] {
        machine.assert_run("backup verify all", Exit::Error, part);
    }
}

#[tokio::test]
async fn a_restore_refuses_a_wrong_key_file_and_only_warns_of_a_missing_one() {
    let source = Machine::new();
    let machine = with_backup_of(&source).await;
    std::fs::copy(source.path("seal-keys"), machine.path("right")).unwrap();
    let data = machine.path("data");
    let wrong = "the key cannot open 1 of the backup's 1 payload(s)";

    machine.assert_run("backup verify backup", Exit::Success, "backup: good: ");
    machine.assert_run("backup verify --key-file right backup", Exit::Success, "the key opens the backup");
    machine.assert_run("backup verify --key-file absent backup", Exit::Error, "cannot check");
    machine.assert_run("backup verify --config node.toml backup", Exit::Error, wrong);
    machine.assert_run(&format!("{RESTORE} --dry-run"), Exit::Error, wrong);
    machine.assert_run(RESTORE, Exit::Error, "--accept-wrong-key");
    assert!(!data.exists());
    machine.assert_run(&format!("{RESTORE} --accept-wrong-key"), Exit::Success, wrong);

    std::fs::remove_dir_all(&data).unwrap();
    std::fs::remove_file(machine.path("seal-keys")).unwrap();
    machine.assert_run(RESTORE, Exit::Success, "Warning: cannot check whether the key opens the backup");

    std::fs::rename(machine.path("right"), machine.path("seal-keys")).unwrap();
    machine.assert_run(RESTORE, Exit::Error, "it holds a node's data");
    machine.assert_run(
        &format!("{RESTORE} --dry-run"),
        Exit::Success,
        "  tenant acme: 1 secret(s), 0 earlier payload(s)\n",
    );
}

#[tokio::test]
async fn a_restore_that_fails_early_reports_that_and_then_reads_all_its_input() {
    let machine = Machine::new();
    machine.form(None).await.stop().await;
    let more_than_a_pipe_holds = vec![0; 4 << 20];

    for (line, cause) in [
        ("restore --config node.toml -", "it holds a node's data"),
        ("restore --config absent.toml -", "absent.toml"),
        ("restore --config node.toml --dry-run -", "not a Pi Secrets backup"),
    ] {
        let log = machine.path("errors");
        let mut command = machine.command(line);
        command
            .env("TMPDIR", machine.path("absent"))
            .stdin(Stdio::piped())
            .stderr(File::create(&log).unwrap());
        let mut restore = command.spawn().unwrap();
        let written = restore.stdin.as_mut().unwrap().write_all(&more_than_a_pipe_holds);

        // The command has begun to read, and its input is still open.
        let error = std::fs::read_to_string(&log).unwrap();
        assert!(
            Exit::from(restore.wait().unwrap()) == Exit::Error && error.contains(cause),
            "{line}: {error}"
        );
        assert!(written.is_ok(), "{line}: {written:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_refuses_a_kms_without_the_key_and_only_warns_if_the_kms_is_down() {
    let source = Machine::new();
    let plugin = FakePlugin::start(&source.path("kms.sock"));
    let kms = format!("provider = 'kms-v2'\ntimeout_ms = 30000\nendpoint = '{}'", plugin.endpoint());
    source.configure(&kms);
    let machine = with_backup_of(&source).await;
    machine.assert_run(RESTORE, Exit::Error, "wrong KMS provider");

    machine.configure(&kms);
    machine.assert_run("backup verify --config node.toml backup", Exit::Success, "the key opens the backup");

    plugin.behave(|it| it.keys = vec!["another".into()]);
    machine.assert_run(RESTORE, Exit::Error, "the KMS works, but not with key");

    plugin.behave(|it| it.refuse = Some((Code::Unknown, "the backend is down".into())));
    machine.assert_run("backup verify --config node.toml backup", Exit::Error, "cannot check");
    machine.assert_run(RESTORE, Exit::Success, "Warning: cannot check whether the key opens the backup");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_times_out_fails_the_rehearsal_but_is_not_called_wrong() {
    let source = Machine::new();
    let plugin = FakePlugin::start(&source.path("kms.sock"));
    let kms = format!("provider = 'kms-v2'\ntimeout_ms = 30000\nendpoint = '{}'", plugin.endpoint());
    source.configure(&kms);
    let machine = with_backup_of(&source).await;
    machine.configure(&kms);

    plugin.behave(|it| it.keys.insert(0, "key-2".into()));
    plugin.behave(|it| it.slow_key = Some("key-1".into()));
    machine.assert_run("backup verify --config node.toml backup", Exit::Error, "seal.timeout_ms");
    machine.assert_run(&format!("{RESTORE} --dry-run"), Exit::Error, "seal.timeout_ms");
    machine.assert_run(&format!("{RESTORE} --rehearsal"), Exit::Error, "seal.timeout_ms");
    std::fs::remove_dir_all(machine.path("data")).unwrap();
    machine.assert_run(RESTORE, Exit::Success, "seal.timeout_ms");

    plugin.behave(|it| it.refuse = Some((Code::DeadlineExceeded, "slow".into())));
    machine.assert_run("backup verify --config node.toml backup", Exit::Error, "seal.timeout_ms");
}

#[tokio::test]
async fn a_rehearsal_counts_the_payloads_that_do_not_open() {
    let source = Machine::new();
    let machine = with_backup_of(&source).await;
    std::fs::copy(source.path("seal-keys"), machine.path("seal-keys")).unwrap();
    let rehearsal = format!("{RESTORE} --rehearsal");
    machine.assert_run(&rehearsal, Exit::Success, r#"{"secrets":1,"earlier":0,"unreadable":0}"#);

    // Under another cluster's name, the seed opens, but no payload does.
    let config = std::fs::read_to_string(machine.path("node.toml")).unwrap();
    std::fs::write(machine.path("node.toml"), config.replace("'pi'", "'other'")).unwrap();
    std::fs::remove_dir_all(machine.path("data")).unwrap();
    machine.assert_run(&rehearsal, Exit::Success, r#"{"secrets":0,"earlier":0,"unreadable":1}"#);
}

#[tokio::test]
async fn a_restore_reports_in_json_and_its_node_keeps_the_number_of_damaged_payloads() {
    let source = Machine::new();
    let machine = with_backup_of(&source).await;
    let dry_run = format!("{RESTORE} --dry-run --json");
    std::fs::remove_file(machine.path("seal-keys")).unwrap();
    machine.assert_run(&dry_run, Exit::Success, r#"{"key_failure":"cannot check whether"#);
    std::fs::copy(source.path("seal-keys"), machine.path("seal-keys")).unwrap();
    machine.assert_run(&dry_run, Exit::Success, r#"{"key_failure":null}"#);

    // Under another cluster's name, the seed opens, but no payload does.
    take_again(&machine, "other", Timestamp::now(), Confirmation::Confirmed);
    let config = std::fs::read_to_string(machine.path("node.toml")).unwrap();
    std::fs::write(machine.path("node.toml"), config.replace("'pi'", "'other'")).unwrap();
    machine.assert_run(RESTORE, Exit::Success, "1 payload(s) are damaged");
    machine.assert_run("describe node --config node.toml", Exit::Success, r#""damaged":1,"#);

    let survey = r#"{"voters":[[1]],"is_interrupted":false}"#;
    machine.assert_run("recover --config node.toml --json", Exit::Success, survey);
}

#[tokio::test]
async fn a_restore_from_standard_input_needs_no_temporary_directory() {
    let source = Machine::new();
    let machine = with_backup_of(&source).await;
    std::fs::copy(source.path("seal-keys"), machine.path("seal-keys")).unwrap();
    machine.init();

    for line in ["restore --config node.toml --dry-run -", "restore --config node.toml -"] {
        let backup = File::open(machine.path("backup")).unwrap();
        let ran = machine.command(line).env("TMPDIR", "/absent").stdin(backup).output().unwrap();
        assert!(ran.status.success(), "{ran:?}");
    }
}
