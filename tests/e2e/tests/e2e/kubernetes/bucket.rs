//! The upload and the fetch of the guide to backups in Kubernetes, against MinIO with the guide's
//! permissions. They run without Kubernetes here, and in the CronJob in `cargo xtask chart`.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use pi_dev::reserve_address;
use pi_e2e::command::{execute, path_with_programs};
use pi_e2e::files::{read, write_in};
use pi_e2e::object_store::{Key, ObjectStore};
use pi_e2e::released::Fixture;
use pi_e2e::{CommandOutput, Exit, assert_has};
use pi_test_report::markdown;
use serde_json::Value;
use tempfile::TempDir;

const SCHEDULE: &str = "Schedule backups";
const FETCH: &str = "Fetch a backup from the bucket";
const BUCKET: &str = ObjectStore::BUCKET;
const NAME: &str = "us-central1-20270111T060001.412Z-6a627a28815b.pibackup";
/// What a reader sets to fetch [`NAME`].
const VARIABLES: &str = "REGION=us-central1 GROUP=6a627a28815b DAY=20270111";

/// The block of this kind with this index, in a `##` section of the guide.
#[track_caller]
fn guide_block(heading: &str, kind: &str, index: usize) -> String {
    let guide = read("docs/operating/kubernetes-backups.md");
    let block = markdown::texts_of(markdown::section(&guide, heading), kind).into_iter().nth(index);
    block.unwrap_or_else(|| panic!("the guide has no block {index} of {kind:?} in {heading:?}"))
}

/// A store, and a home directory with a backup to upload and its seal key.
struct Operator {
    store: ObjectStore,
    home: TempDir,
    /// The value of `BUCKET` in both keys' files.
    destination: String,
}

impl Operator {
    /// The operator of a store that is down. `None` after a skip.
    fn without_server() -> Option<Self> {
        if let Some(reason) = ObjectStore::skip_reason() {
            pi_test_report::skip(reason);
            return None;
        }

        let store = ObjectStore::without_server(reserve_address().unwrap()).unwrap();
        let this = Self { store, home: tempfile::tempdir().unwrap(), destination: BUCKET.to_owned() };
        let release = Fixture::of("0.11.1");
        release.unpack(this.home.path());
        this.shell(&format!(
            "install -D -m 600 {:?} backup/{NAME}
             install -D -m 600 keys/seal-us-central1 keys/regions/us-central1/seal.keys",
            release.backup()
        ))
        .succeeded();
        Some(this)
    }

    /// The operator of a store with the guide's bucket and keys. `None` after a skip.
    async fn new() -> Option<Self> {
        let operator = Self::without_server()?;
        let block = guide_block(SCHEDULE, "sh skip", 0);
        let store = ObjectStore::create(reserve_address().unwrap(), &block).await.unwrap();
        Some(Self { store, ..operator })
    }

    /// Deletes all files with their versions, and chooses the top of the bucket again.
    fn empty_bucket(&mut self) {
        self.store.administer(&format!("mc rm --recursive --force --versions store/{BUCKET}")).unwrap();
        self.destination = BUCKET.to_owned();
    }

    fn key_file(&self, key: Key) -> String {
        self.store.key_file(&guide_block(SCHEDULE, "ini", 0), key).replace(BUCKET, &self.destination)
    }

    fn command(&self, program: &str) -> Command {
        let mut path = ObjectStore::rclone_dir().into_os_string();
        path.push(":");
        path.push(path_with_programs());

        let mut command = Command::new(program);
        command.current_dir(self.home.path()).env_clear().env("HOME", self.home.path()).env("PATH", path);
        command
    }

    /// A command with the variables that the CronJob gets from the upload key's file.
    fn with_upload_key(&self, program: &str) -> Command {
        let mut command = self.command(program);
        command.envs(self.key_file(Key::Upload).lines().map(|line| line.split_once('=').unwrap()));
        command
    }

    /// The chart's default command, as Kubernetes would start it.
    fn upload(&self) -> Command {
        let template = read("deploy/helm/pi-secrets/templates/backup.yaml");
        let list = &template[template.find("[rclone,").unwrap()..];
        let words: Vec<String> = serde_saphyr::from_str(&list[..=list.find(']').unwrap()]).unwrap();
        let mut words = words.iter().map(|word| match word.as_str() {
            "/backup" => "backup".to_owned(),
            word => word.replace("$(BUCKET)", &self.destination),
        });

        let mut command = self.with_upload_key(&words.next().unwrap());
        command.args(words);
        command
    }

    /// Runs commands in the shell of a reader who has the read key's file.
    fn shell(&self, commands: &str) -> CommandOutput {
        write_in(self.home.path(), "backup-read.env", self.key_file(Key::Read));
        execute(self.command("bash").args([
            "-e",
            "-o",
            "pipefail",
            "-c",
            &format!("{VARIABLES}\n{commands}"),
        ]))
    }

    /// Follows the steps of a fetch after the commands `first`. They must yield the uploaded file.
    #[track_caller]
    fn assert_fetches(&self, first: &str) {
        let [list, fetch, choose] = [0, 1, 2].map(|index| guide_block(FETCH, "sh skip", index));
        assert_has(&self.shell(&format!("{first}{list}")).succeeded(), &[&format!(" {NAME}\n")]);
        assert_has(&self.shell(&format!("{first}{fetch}")).succeeded(), &["the key opens the backup"]);
        self.shell(&choose.replace("FILE", NAME)).succeeded();

        let bytes = |name: &str| fs::read(self.home.path().join(name)).unwrap();
        assert!(bytes("us-central1.pibackup") == bytes(&format!("backup/{NAME}")), "the files differ");
    }
}

/// The steps share one store, because its start and its keys cost more than any of them.
#[tokio::test]
async fn the_guides_keys_upload_and_fetch_backups() {
    let Some(mut operator) = Operator::new().await else { return };
    a_backup_is_uploaded_and_fetched_also_with_a_folder_in_the_bucket(&mut operator);

    operator.empty_bucket();
    the_upload_key_can_neither_read_nor_delete_a_backup(&operator);

    operator.empty_bucket();
    the_read_key_fetches_a_backup_that_was_overwritten_or_has_expired(&operator);

    operator.empty_bucket();
    a_backup_is_uploaded_and_fetched_with_the_buckets_kms_key(&operator);
}

fn a_backup_is_uploaded_and_fetched_also_with_a_folder_in_the_bucket(operator: &mut Operator) {
    for folder in ["", "/pi", "/team/pi/"] {
        operator.destination = format!("{BUCKET}{folder}");
        execute(&mut operator.upload()).succeeded();
        operator.assert_fetches("");
    }
    let expected = ["pi/", "team/pi/", ""].map(|folder| format!("{folder}{NAME}"));
    assert_eq!(operator.store.files().unwrap(), expected);
}

fn a_backup_is_uploaded_and_fetched_with_the_buckets_kms_key(operator: &Operator) {
    let administer = |line: String| operator.store.administer(&line).unwrap();
    administer(format!("mc encrypt set sse-kms {} store/{BUCKET}", ObjectStore::KMS_KEY));

    execute(&mut operator.upload()).succeeded();
    assert_has(&administer(format!("mc stat store/{BUCKET}/{NAME}")), &["SSE-KMS"]);
    operator.assert_fetches("");

    // The ETag of a file that was uploaded in one piece only looks like its MD5 checksum.
    let file = operator.home.path().join("backup").join(NAME);
    administer(format!("mc cp {file:?} store/{BUCKET}/"));
    operator.assert_fetches("");
}

fn the_upload_key_can_neither_read_nor_delete_a_backup(operator: &Operator) {
    if pi_test_report::lacks(&["curl"]) {
        return;
    }
    execute(&mut operator.upload()).succeeded();

    // curl sends exactly one request. rclone would stop at the refusal of an earlier one.
    let status_of = |method: &str, path: &str| {
        let line = format!(
            r#"curl --silent --output /dev/null --write-out '%{{http_code}}' --request {method} \
               --aws-sigv4 "aws:amz:$RCLONE_S3_REGION:s3" --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
               --user "$RCLONE_S3_ACCESS_KEY_ID:$RCLONE_S3_SECRET_ACCESS_KEY" \
               --header 'Content-Length: 0' "$RCLONE_S3_ENDPOINT/$BUCKET/{path}""#
        );
        execute(operator.with_upload_key("sh").args(["-c", &line])).succeeded()
    };
    assert_eq!(status_of("PUT", "written"), "200", "the store does not accept the requests' signature");

    let stat = operator.store.administer(&format!("mc stat --json store/{BUCKET}/{NAME}")).unwrap();
    let stat: Value = serde_json::from_str(&stat).unwrap();
    let version = format!("{NAME}?versionId={}", stat["versionID"].as_str().unwrap());
    for (method, path) in
        [("GET", ""), ("GET", NAME), ("GET", &version), ("DELETE", NAME), ("DELETE", &version)]
    {
        assert_eq!(status_of(method, path), "403", "{method} {path}");
    }
    operator.assert_fetches("");
}

fn the_read_key_fetches_a_backup_that_was_overwritten_or_has_expired(operator: &Operator) {
    let administer = |line: &str| operator.store.administer(line).unwrap();
    execute(&mut operator.upload()).succeeded();
    let now = operator.shell("date --utc +%FT%T.%NZ").succeeded();
    let go_back = guide_block(FETCH, "sh skip", 3).replace("TIME", now.trim());

    administer(&format!("echo overwritten | mc pipe store/{BUCKET}/{NAME}"));
    operator.shell(&guide_block(FETCH, "sh skip", 1)).exits(Exit::Error).reports("failed the check");
    operator.assert_fetches(&go_back);

    // Like the bucket's rule, this leaves a delete marker.
    administer(&format!("mc rm store/{BUCKET}/{NAME}"));
    assert_eq!(operator.shell(&guide_block(FETCH, "sh skip", 0)).succeeded(), "");
    operator.assert_fetches(&go_back);

    // AWS requires these permissions for earlier versions, but MinIO does not.
    let policy = administer("mc admin policy info store pi-backup-read");
    assert_has(&policy, &["s3:ListBucketVersions", "s3:GetObjectVersion"]);
}

#[test]
fn an_upload_gives_up_soon_if_the_store_is_down() {
    let Some(operator) = Operator::without_server() else { return };

    // By default, rclone retries for so long that the run's time limit deletes the pod and its log.
    let ran = execute(&mut operator.upload());
    assert_ne!(ran.code, Exit::Success);
    assert_has(&ran.err, &["maximum number of attempts, 2,", "connection refused"]);
}

#[test]
fn a_fetch_gives_up_soon_if_the_store_is_down() {
    let Some(operator) = Operator::without_server() else { return };

    // By default, rclone retries for minutes, and prints nothing meanwhile.
    for step in [0, 1] {
        let ran = operator.shell(&guide_block(FETCH, "sh skip", step));
        assert_ne!(ran.code, Exit::Success);
        assert_has(&ran.err, &["maximum number of attempts, 2,", "connection refused"]);
    }
}

#[test]
fn the_upload_fails_if_a_web_page_answers_instead_of_the_store() {
    let Some(mut operator) = Operator::without_server() else { return };
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", proxy.local_addr().unwrap());
    std::thread::spawn(move || proxy.incoming().flatten().for_each(|stream| answer_as_a_proxy(&stream)));

    for bucket in ["page", "redirect", "empty"] {
        operator.destination = bucket.to_owned();
        let ran = execute(operator.upload().env("RCLONE_S3_ENDPOINT", &endpoint));
        assert!(ran.code != Exit::Success && ran.err.contains("no UploadId"), "{bucket}: {ran:?}");
    }
}

/// Answers one request. The bucket's name in its path selects the kind of answer.
fn answer_as_a_proxy(mut stream: &TcpStream) {
    let mut request = BufReader::new(stream);
    let lines = request.by_ref().lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    _ = std::io::copy(&mut request.take(length.unwrap_or(0)), &mut std::io::sink());

    let (status, body) = match head.first().and_then(|line| line.split('/').nth(1)) {
        Some("redirect") => ("302 Found\r\nLocation: /page/", ""),
        Some("empty") => ("200 OK", ""),
        _ => ("200 OK\r\nContent-Type: text/html", "<html><title>Sign in</title></html>"),
    };
    _ = write!(
        stream,
        "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
}
