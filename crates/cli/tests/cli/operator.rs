//! Tests that operators' commands show what they destroy: `pi cluster history off`, `pi cluster
//! backup` and changes of the configuration.

use std::io::Write as _;
use std::os::unix::fs::symlink;

use pi_proto::admin::v1::admin_server::Admin;
use pi_proto::admin::v1::*;
use pi_proto::raft::v1::{BackupHeader, SnapshotMeta};
use pi_test_support::Exit;
use prost::Message as _;
use tonic::{Request, Response, Status};

use crate::fake::{Fake, Reply};
use crate::home::{Home, WARNING, home_of};

const COUNTED: &str =
    "5 earlier payload(s) of 3 secret(s) of 2 tenant(s), including the last copy of 1 deleted secret(s)";

/// The start of a backup file.
fn backup(cluster: &str, region: &str, group: &str) -> String {
    start_of(&header(cluster, region, group))
}

/// The node of the region `alone` has no majority.
fn header(cluster: &str, region: &str, group: &str) -> BackupHeader {
    let snapshot = SnapshotMeta { cluster: cluster.into(), region: region.into(), ..Default::default() };
    let (group, confirmed) = (group.to_owned().into(), Some(region != "alone"));
    BackupHeader { snapshot: Some(snapshot), group, confirmed, ..Default::default() }
}

fn start_of(header: &BackupHeader) -> String {
    let length = u32::try_from(header.encoded_len()).unwrap().to_le_bytes();
    String::from_utf8([b"pibackup", &length[..], &[0; 8], &header.encode_to_vec()].concat()).unwrap()
}

/// History is on until it is turned off. The region `older` reports no count.
#[tonic::async_trait]
impl Admin for Fake {
    type BackupStream = tokio_stream::Once<Result<BackupResponse, Status>>;

    async fn get_history(&self, request: Request<GetHistoryRequest>) -> Reply<GetHistoryResponse> {
        let region = request.into_inner().region;
        let count = HistoryCount { payloads: 5, secrets: 3, deleted_secrets: 1, tenants: 2, partial: false };
        let enabled = !self.history_off.lock().unwrap().contains(&region);
        Ok(Response::new(GetHistoryResponse { enabled, count: (region != "older").then_some(count) }))
    }

    async fn set_history(&self, request: Request<SetHistoryRequest>) -> Reply<SetHistoryResponse> {
        let SetHistoryRequest { region, enabled } = request.into_inner();
        let mut off = self.history_off.lock().unwrap();
        off.retain(|other| *other != region);
        off.extend((enabled == Some(false)).then_some(region));
        Ok(Response::new(SetHistoryResponse {}))
    }

    async fn backup(&self, request: Request<BackupRequest>) -> Reply<Self::BackupStream> {
        let piece =
            BackupResponse { data: backup("pi", &request.get_ref().region, "new").into(), revision: 7 };
        Ok(Response::new(tokio_stream::once(Ok(piece))))
    }

    async fn report_backup(&self, _: Request<ReportBackupRequest>) -> Reply<ReportBackupResponse> {
        Err(Status::unimplemented("tested against real nodes"))
    }

    async fn bootstrap(&self, _: Request<BootstrapRequest>) -> Reply<BootstrapResponse> {
        Err(Status::unimplemented("tested against real nodes"))
    }

    async fn set_quota(&self, request: Request<SetQuotaRequest>) -> Reply<SetQuotaResponse> {
        let secrets_max = request.get_ref().secrets_max();
        Ok(Response::new(SetQuotaResponse { secrets_used: 22, secrets_max, ..Default::default() }))
    }

    async fn status(&self, _: Request<StatusRequest>) -> Reply<StatusResponse> {
        Err(Status::unimplemented("tested against real nodes"))
    }
}

#[test]
fn history_off_shows_the_count_and_needs_yes_in_a_script() {
    let home = home_of(&Fake::start(&["us-central1", "older"], &[]));
    let history = |args: &[&str]| home.pi(&[&["cluster", "history"], args].concat());

    history(&["off", "--dry-run"])
        .prints(&format!("history would be turned off, which erases {COUNTED} (dry run)\n"));
    history(&["off"]).exits(Exit::Usage).reports("To confirm, add --yes");
    history(&[]).prints("history is on\n");

    let off = history(&["off", "--yes"]);
    off.prints("history is off\n");
    assert_eq!(
        off.err,
        format!("Warning: turning history off in us-central1 permanently erases {COUNTED}\n")
    );
    assert_eq!(history(&["off"]).prints("history is off\n").err, "");
    history(&["on", "--dry-run"]).prints("history would be turned on (dry run)\n");
    history(&["off", "--dry-run"]).prints("history is already off (dry run)\n");

    let older = history(&["off", "--yes", "-r", "older"]);
    assert!(older.prints("history is off\n").err.contains("did not count them"), "{older:?}");
}

#[test]
fn history_off_asks_once_on_a_terminal_for_all_regions() {
    if pi_test_report::lacks(&["script"]) {
        return;
    }
    let fake = Fake::start(&["us-central1", "older"], &[]);
    let home = home_of(&fake).var("PI_TOKEN", "insecure-operator:ops");
    let on_terminal = |options: &str, answer: &str| {
        let line = format!("\"$PI\" cluster history off --all-regions --insecure-plaintext {options}");
        let mut script = home.start_on_terminal(&line);
        script.stdin.take().unwrap().write_all(answer.as_bytes()).unwrap();
        let output = script.wait_with_output().unwrap();

        let questions = String::from_utf8_lossy(&output.stdout).matches("[y/N]").count();
        let turned_off = std::mem::take(&mut *fake.history_off.lock().unwrap()).len();
        (Exit::from(output.status), questions, turned_off)
    };

    assert_eq!(on_terminal("", "\n"), (Exit::Error, 1, 0));
    assert_eq!(on_terminal("", "y\n"), (Exit::Success, 1, 2));
    assert_eq!(on_terminal("--yes", ""), (Exit::Success, 0, 2));
    assert_eq!(on_terminal("--dry-run", ""), (Exit::Success, 0, 0));
}

#[test]
fn a_backup_replaces_only_an_earlier_backup_or_an_empty_file() {
    let home = home_of(&Fake::start(&["us-central1"], &[]));
    let new = backup("pi", "us-central1", "new");
    for (before, code) in [
        (&*format!("{new}, older"), Exit::Success),
        ("pibackup, damaged", Exit::Success),
        ("", Exit::Success),
        ("a key", Exit::Error),
    ] {
        let after = if code == Exit::Success { &new } else { before };
        let file = home.file("out", before, 0o600);
        let ran = home.pi(&["cluster", "backup", "--output", "out"]);
        assert_eq!((ran.code, std::fs::read_to_string(file).unwrap().as_str()), (code, after), "{ran:?}");
    }

    // The backup of another region, cluster or Raft group gets the group's id as its extension.
    for (cluster, region, group) in
        [("pi", "eu-west1", "AAAA"), ("other", "us-central1", "AAAA"), ("pi", "us-central1", "AAAA")]
    {
        let other = backup(cluster, region, group);
        let file = home.file("out", &other, 0o600);
        let ran = home.pi(&["cluster", "backup", "--output", "out"]);
        ran.exits(Exit::Success).reports("was moved to out.41414141");
        assert_eq!(std::fs::read_to_string(file.with_extension("41414141")).unwrap(), other);
        assert_eq!(std::fs::read_to_string(file).unwrap(), new);
    }
}

#[test]
fn a_backup_into_a_directory_is_named_by_its_region_time_and_raft_group() {
    let home = home_of(&Fake::start(&["us-central1"], &[]));
    std::fs::create_dir(home.path("out")).unwrap();
    let name = "out/us-central1-19700101T000000.000Z-6e6577.pibackup";
    let files = || std::fs::read_dir(home.path("out")).unwrap().count();

    let ran = home.run("cluster backup --output out");
    assert!(ran.code == Exit::Success && ran.out.contains(&format!("backed up: {name} (")), "{ran:?}");
    assert_eq!((home.read(name), files()), (backup("pi", "us-central1", "new"), 1));

    home.file(name, "a key", 0o600);
    home.run("cluster backup --output out").fails(Exit::Error, "exists and is not a backup");
    assert_eq!((home.read(name).as_str(), files()), ("a key", 1));
}

#[test]
fn a_backup_is_written_where_a_symbolic_link_points_if_that_place_exists() {
    let home = home_of(&Fake::start(&["us-central1"], &[]));
    let new = backup("pi", "us-central1", "new");
    let back_up = || home.run("cluster backup --output links/out");
    let names_in = |dir| std::fs::read_dir(home.path(dir)).unwrap().count();
    std::fs::create_dir(home.path("links")).unwrap();
    symlink("next", home.path("links/out")).unwrap();
    symlink("../share/west", home.path("links/next")).unwrap();

    // First the directory is missing, and then only the file, as below an empty mount point.
    back_up().fails(Exit::Error, "cannot follow the symbolic link links/out to next");
    std::fs::create_dir(home.path("share")).unwrap();
    back_up().fails(Exit::Error, "`touch links/out`");
    assert_eq!(names_in("share"), 0);

    for before in ["", &format!("{new}, older")] {
        home.file("share/west", before, 0o600);
        back_up().succeeded();
        assert_eq!(home.read("share/west"), new);
    }

    let other = backup("pi", "eu-west1", "AAAA");
    home.file("share/west", &other, 0o600);
    back_up().exits(Exit::Success).reports("share/west.41414141");
    assert_eq!((home.read("share/west"), home.read("share/west.41414141")), (new, other));

    home.file("share/west", "a key", 0o600);
    back_up().fails(Exit::Error, "links/out exists and is not a backup");
    assert_eq!(home.read("share/west"), "a key");
    assert!(home.path("links/out").is_symlink() && home.path("links/next").is_symlink());
    assert_eq!((names_in("links"), names_in("share")), (2, 2));
}

#[test]
fn an_outdated_backup_is_kept_with_exit_code_3_and_replaces_no_later_one() {
    let home = home_of(&Fake::start(&["us-central1", "alone"], &[]));
    let current = home.pi(&["cluster", "backup", "-r", "us-central1", "--output", "current"]);
    assert!(current.code == Exit::Success && !current.err.contains(WARNING), "{current:?}");

    let later = start_of(&BackupHeader { revision: 7, ..header("pi", "alone", "new") });
    let file = home.file("out", &later, 0o600);
    let ran = home.pi(&["cluster", "backup", "-r", "alone", "--output", "out"]);
    ran.exits(Exit::Partial).reports("the backup may be out of date");
    assert!(ran.err.contains("up to revision 7. It was moved to out.revision-7\n"), "{ran:?}");
    assert_eq!(std::fs::read_to_string(file.with_extension("revision-7")).unwrap(), later);
    assert_eq!(std::fs::read_to_string(file).unwrap(), backup("pi", "alone", "new"));

    let in_cron_job = home.var("CHART_VERIFIES_BACKUP", "true").run("cluster backup -r alone --output out");
    in_cron_job.exits(Exit::Success).reports("Warning: the backup may be out of date");
}

#[test]
fn removing_the_last_copy_of_a_secret_key_from_the_configuration_names_its_credential() {
    let home = Home::new();
    let pi = |line: &str| {
        let ran = home.run(line);
        ran.succeeded();
        ran.err.contains("Warning: the secret key of credential PIAK")
    };

    assert!(!pi("credential create a --operator --offline --output a.yaml"));
    for user in ["one", "one", "two"] {
        assert!(!pi(&format!("config set-credentials {user} --from-file a.yaml")));
    }
    assert!(!pi("config delete-credentials two"), "user one still has the key");
    assert!(pi("credential create b --operator --offline --set-credentials one"));
    assert!(pi("config set-credentials one --from-file a.yaml"));
    assert!(pi("config delete-credentials one"));
}

#[test]
fn a_secret_key_that_leaves_the_configuration_can_be_put_back() {
    let home = Home::new();
    home.pi(&["credential", "create", "a", "--operator", "--offline", "--set-credentials=root"]);
    let view = || home.pi(&["config", "view", "--raw"]).out;
    let before = view();

    let warning = home.pi(&["config", "set-credentials", "root", "--token=other"]).err;
    let (file, undo) = warning.split_once("`cat ").unwrap().1.split_once(" | pi ").unwrap();
    let undo = Vec::from_iter(undo.trim_end_matches(['`', '\n']).split(' '));
    home.pi_stdin(&undo, &std::fs::read_to_string(file).unwrap());
    assert_eq!(view(), before);
}
