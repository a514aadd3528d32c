//! Tests of the secret commands against the fake gateway: requests, output and exit codes.

use std::io::{BufRead, BufReader};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use pi_test_support::{CommandOutput, Exit};

use crate::fake::Fake;
use crate::home::{Home, create, home_of, lines_of, numbered_manifests};

/// A tenant in `us-central1`. The cluster also has `eu-west1` (up) and `asia-east1` (down).
fn home() -> Home {
    let fake = Fake::start(&["asia-east1", "eu-west1", "us-central1"], &["asia-east1"]);
    fake.fails_fast.store(true, Ordering::Relaxed);
    home_of(&fake)
}

const PAYLOAD: &str =
    r#"{"auths":{"https://index.docker.io/v1/":{"username":"bob","password":"pw","auth":"Ym9iOnB3"}}}"#;

#[test]
fn a_secret_is_created_shown_updated_and_deleted() {
    let home = home();
    let created = create(&home, "my-secret", &[]);
    created.prints("secret/my-secret created\n");
    assert!(created.err.starts_with("note: the login is for Docker Hub ("), "{created:?}");
    let exists = create(&home, "my-secret", &[]);
    exists.fails(Exit::Error, "error: secret \"my-secret\" already exists");

    let table = "NAME        TYPE                             DATA   AGE\n\
                 my-secret   kubernetes.io/dockerconfigjson   1      60m\n";
    for args in [&["get", "secrets"][..], &["get", "secret/my-secret"]] {
        home.pi(args).prints(table);
    }
    let table = "NAME        TYPE                             DATA   AGE   REGISTRIES                    EXPIRES\n\
                 my-secret   kubernetes.io/dockerconfigjson   1      60m   https://index.docker.io/v1/   <unknown>\n";
    for args in [&["secret", "list"][..], &["secret", "get", "my-secret"]] {
        home.pi(args).prints(table);
    }
    home.pi(&["get", "secrets", "-o", "name"]).prints("secret/my-secret\n");
    home.pi(&["secret", "get", "my-secret", "--reveal"]).prints(PAYLOAD);
    let yaml = home.pi(&["get", "secrets/my-secret", "-o", "yaml"]);
    assert!(!yaml.out.contains("\ndata:") && yaml.out.contains("\n  region: us-central1\n"), "{}", yaml.out);
    let revealed = home.pi(&["get", "secrets/my-secret", "-o", "yaml", "--reveal"]);
    assert!(revealed.out.contains("\ndata:\n  .dockerconfigjson: eyJhdXRocyI6"), "{}", revealed.out);
    home.pi(&["describe", "secrets", "my-secret"]).prints(
        "Name:         my-secret\nNamespace:    default\nLabels:       <none>\nAnnotations:  <none>\n\
         Registries:   https://index.docker.io/v1/\nExpires:      <unknown>\n\n\
         Type:  kubernetes.io/dockerconfigjson\n\nData\n====\n.dockerconfigjson:  94 bytes\n",
    );
    // The output of `--reveal` is a valid manifest.
    home.pi_stdin(&["apply", "-f", "-"], &revealed.out).prints("secret/my-secret unchanged\n");

    home.pi(&["secret", "update", "my-secret", "-l", "team=a,tier=b"]).prints("secret/my-secret updated\n");
    home.pi(&["secret", "update", "my-secret", "-l", "team=a,tier=b"]).prints("secret/my-secret unchanged\n");
    home.pi(&["secret", "update", "my-secret", "--clear-labels", "--expect-revision=999"])
        .fails(Exit::Error, "error: at another revision");
    home.run("secret update my-secret --docker-username=x --docker-password=y --dry-run=server")
        .prints("secret/my-secret updated (server dry run)\n");
    home.pi(&["secret", "get", "my-secret", "--reveal"]).prints(PAYLOAD);

    home.pi(&["delete", "secrets/my-secret"]).prints("secret \"my-secret\" deleted\n");
    home.pi(&["delete", "secrets/my-secret"]).fails(Exit::Error, "error: secrets \"my-secret\" not found");
    home.pi(&["delete", "secrets/my-secret", "--ignore-not-found"]).prints("");
    let empty = home.pi(&["get", "secrets"]);
    empty.prints("");
    assert_eq!(empty.err, "No resources found in default namespace.\n");
}

#[test]
fn lists_follow_pages_selectors_and_namespaces() {
    let home = home();
    for name in ["a", "b", "c", "d", "e"] {
        create(&home, name, &["-l", if name < "c" { "team=x" } else { "team=y" }])
            .prints(&format!("secret/{name} created\n"));
    }
    create(&home, "f", &["-n", "prod"]).prints("secret/f created\n");
    let names = |args: &[&str]| {
        let all: Vec<&str> = ["get", "secrets", "-o", "name"].iter().chain(args).copied().collect();
        home.pi(&all).out.replace("secret/", "").replace('\n', "")
    };
    assert_eq!(names(&[]), "abcde");
    assert_eq!(names(&["-l", "team=x"]), "ab");
    assert_eq!(names(&["-n", "prod"]), "f");
    assert_eq!(names(&["-A"]), "abcdef");
    let all = home.pi(&["get", "secrets", "-A", "-o", "wide"]).out;
    assert!(all.starts_with("NAMESPACE   NAME   TYPE "), "{all}");
    let json = home.pi(&["get", "secrets", "-A", "-o", "json"]).json();
    assert_eq!((json["kind"].as_str(), json["items"].as_array().map(Vec::len)), (Some("List"), Some(6)));

    home.pi(&["delete", "secrets", "-l", "team=x"]).prints("secret \"a\" deleted\nsecret \"b\" deleted\n");
    home.pi(&["secret", "delete", "--all", "-o", "name"]).prints("secret/c\nsecret/d\nsecret/e\n");
    assert_eq!(names(&["-A"]), "f");
}

#[test]
fn the_ninth_secret_is_refused_with_the_limit() {
    let home = home();
    for number in 1..=8 {
        create(&home, &format!("s{number}"), &[]);
    }
    let ninth = create(&home, "s9", &[]);
    ninth.fails(Exit::Error, "error: quota exceeded: 8 of 8");
    home.pi(&["info"])
        .prints("Region:     us-central1\nTenant:     acme\nResources:  pod: 0/0, secret: 8/8\n");
}

#[test]
fn regions_succeed_and_fail_independently() {
    let home = home();

    let both = create(&home, "x", &["--region", "us-central1,eu-west1"]);
    assert_eq!(
        (both.code, both.sorted()),
        (Exit::Success, vec!["eu-west1: secret/x created", "us-central1: secret/x created"])
    );

    let some = create(&home, "y", &["--all-regions", "--request-timeout=60s"]);
    assert_eq!(
        (some.code, some.sorted()),
        (Exit::Partial, vec!["eu-west1: secret/y created", "us-central1: secret/y created"])
    );
    some.reports("error: asia-east1: ");
    let duplicate = create(&home, "y", &["-r", "us-central1,eu-west1"]);
    duplicate.fails(Exit::Error, "error: eu-west1: secret \"y\" already exists");

    let table = home.pi(&["get", "secrets", "x", "-r", "us-central1,eu-west1"]);
    table.prints(
        "REGION        NAME   TYPE                             DATA   AGE\n\
         us-central1   x      kubernetes.io/dockerconfigjson   1      60m\n\
         eu-west1      x      kubernetes.io/dockerconfigjson   1      60m\n",
    );
    let info = home.pi(&["info", "--all-regions", "--request-timeout=60s", "-o", "json"]);
    info.exits(Exit::Partial);
    let json = info.json();
    assert_eq!(json["regions"][1]["resources"]["secret"]["used"], 2);

    let one = home.pi(&["delete", "secrets", "x", "nope", "-r", "us-central1"]);
    assert_eq!((one.code, one.out.as_str()), (Exit::Partial, "secret \"x\" deleted\n"));
    home.pi(&["get", "secrets", "-r", "mars"]).fails(Exit::Error, "unknown region");
    home.pi(&["region", "list"])
        .prints("NAME          AVAILABLE\nasia-east1    false\neu-west1      true\nus-central1   true\n");
}

#[test]
fn manifests_are_created_and_applied() {
    let home = home();
    let manifest = |name: &str, password: &str| {
        let user = ["--docker-username=bob", "--docker-password", password];
        let args = ["secret", "create", name, "--dry-run=client", "-o", "yaml"];
        home.pi(&args.iter().chain(&user).copied().collect::<Vec<_>>()).out
    };
    let two = format!("{}---\n{}", manifest("a", "one"), manifest("b", "one"));
    home.pi_stdin(&["create", "-f", "-"], &two).prints("secret/a created\nsecret/b created\n");
    home.pi_stdin(&["create", "-f", "-"], &two)
        .fails(Exit::Error, "error: standard input: document 2: secret \"b\" already exists");
    let mixed = format!("{}---\n{}---\n{}", manifest("a", "one"), manifest("b", "two"), manifest("c", "one"));
    home.pi_stdin(&["apply", "-f", "-", "--dry-run=server"], &mixed).prints(
        "secret/a unchanged (server dry run)\nsecret/b configured (server dry run)\nsecret/c created (server dry run)\n",
    );
    home.pi_stdin(&["apply", "-f", "-"], &mixed)
        .prints("secret/a unchanged\nsecret/b configured\nsecret/c created\n");
    home.pi_stdin(&["delete", "-f", "-"], &mixed)
        .prints("secret \"a\" deleted\nsecret \"b\" deleted\nsecret \"c\" deleted\n");
}

#[test]
fn a_server_dry_run_changes_nothing_and_shows_size_and_quota() {
    let home = home();
    let ran = create(&home, "x", &["--dry-run=server"]);
    ran.prints("secret/x created (server dry run)\n");
    assert!(ran.err.ends_with("\nnote: 94/4096 bytes, 0/8 secrets\n"), "{ran:?}");
    assert_eq!(home.pi(&["get", "secrets"]).out, "");
}

#[test]
fn the_request_id_option_is_validated_and_sent() {
    let home = home();
    let id = "--request-id=01936f4e-7c00-7abc-8def-0123456789ab";
    create(&home, "x", &[id]).prints("secret/x created\n");
    // The fake does not deduplicate requests. For the name `refused`, it echoes the request id.
    create(&home, "refused", &[id]).fails(Exit::Error, "01936f4e-7c00-7abc-8def-0123456789ab");
    create(&home, "y", &["--request-id=4"]).fails(Exit::Usage, "--request-id");
    home.pi(&["apply", "-f", "-", id])
        .fails(Exit::Usage, "--request-id can only be used with a single create");
}

#[test]
fn warnings_and_the_stale_note_are_printed_to_stderr() {
    let home = home();
    let odd = create(&home, "odd", &["--docker-server=r.io"]);
    odd.prints("secret/odd created\n");
    assert_eq!(odd.err, "Warning: odd, but allowed\n");
    let stale = home.pi(&["get", "secrets", "odd", "-o", "name", "--stale"]);
    stale.prints("secret/odd\n");
    stale.reports("may be out of date");
}

#[test]
fn a_watch_prints_existing_secrets() {
    let home = home();
    create(&home, "x", &[]);
    home.pi(&["secret", "watch", "--once", "-o", "name"]).prints("secret/x ADDED\n");
    let event = home.pi(&["secret", "watch", "--once", "-o", "json"]).json();
    assert_eq!(
        (event["type"].as_str(), event["object"]["metadata"]["name"].as_str()),
        (Some("ADDED"), Some("x"))
    );
    let table = home.pi(&["secret", "watch", "--once"]).out;
    assert!(table.starts_with("EVENT     NAME ") && table.contains("\nADDED     x "), "{table}");
}

#[test]
fn a_watch_reports_each_outage_and_recovery_once() {
    let fake = Fake::start(&["us-central1"], &["us-central1"]);
    let home = home_of(&fake);
    // The short timeout makes the watch retry several times before it reports the outage.
    let mut pi = home.start(&["secret", "watch", "--request-timeout=300ms"], home.directory.path());
    let next = lines_of(pi.stderr.take().unwrap());
    for _ in 0..2 {
        let outage = next();
        assert!(
            outage.starts_with("note: us-central1: no connection (") && outage.ends_with("; retrying"),
            "{outage}"
        );
        fake.up("us-central1");
        assert_eq!(next(), "note: us-central1: connected again");
        fake.down("us-central1");
    }
    pi.kill().unwrap();
    pi.wait().unwrap();
}

/// Without a DELETED event, a consumer of the output would keep the secret forever.
#[test]
fn a_restarted_watch_reports_missed_deletions() {
    let fake = Fake::start(&["us-central1"], &[]);
    fake.forgets_changes.store(true, Ordering::Relaxed);
    let home = home_of(&fake);
    create(&home, "gone", &[]);
    create(&home, "stays", &[]);
    // The fake ends each stream after the listing and rejects every attempt to resume.
    let mut pi = home.start(&["secret", "watch", "-o", "name"], home.directory.path());
    let next = lines_of(pi.stdout.take().unwrap());
    assert_eq!([next(), next()], ["secret/gone ADDED", "secret/stays ADDED"]);
    home.pi(&["secret", "delete", "gone"]).prints("secret \"gone\" deleted\n");
    assert!((0..1_000).any(|_| next() == "secret/gone DELETED"), "the deletion is reported");
    assert_eq!([next(), next()], ["secret/stays ADDED", "secret/stays ADDED"], "reported only once");
    pi.kill().unwrap();
    pi.wait().unwrap();
}

#[test]
fn an_invalid_credential_is_reported() {
    let home = home().var("PI_TOKEN", "insecure:other");
    home.pi(&["get", "secrets"])
        .fails(Exit::Error, "error: no credential. The credential comes from --access-key");
}

#[test]
fn a_server_dry_run_counts_all_its_objects_against_the_quota_of_each_region() {
    let fake = Fake::start(&["eu-west1", "us-central1"], &[]);
    let home = home_of(&fake);

    let dry_run = |verb, numbers: &[u32]| {
        home.pi_stdin(
            &[verb, "-f", "-", "--dry-run=server", "--all-regions"],
            &numbered_manifests(numbers.to_vec()),
        )
    };
    home.pi_stdin(&["apply", "-f", "-"], &numbered_manifests(1..=2)).succeeded();

    // An update and a repeated document need no further quota.
    dry_run("apply", &[1, 2, 3, 4, 5, 6, 7, 8, 8]).succeeded();
    assert!(dry_run("create", &[3, 3]).err.contains("\"s3\" would already exist"));

    for verb in ["apply", "create"] {
        let ran = dry_run(verb, &[3, 4, 5, 6, 7, 8, 9]);
        assert_eq!(
            (ran.code, ran.out.lines().count(), ran.err.lines().count()),
            (Exit::Partial, 13, 1),
            "{ran:?}"
        );
        ran.reports("set-quota acme --secrets 9 -r us-central1`");
    }
}

#[test]
fn a_pipe_gets_the_rows_of_a_slow_region_in_their_place() {
    let fake = Fake::start(&["eu-west1", "us-central1"], &[]);
    let home = home_of(&fake);
    create(&home, "app", &["--all-regions"]).succeeded();

    let slow = fake.first_region.blocking_lock();
    let args = ["get", "secrets", "--all-regions", "--no-headers", "--request-timeout=0"];
    let mut pi = home.start(&args, home.directory.path());
    let mut notes = BufReader::new(pi.stderr.take().unwrap()).lines();
    assert!(notes.any(|note| note.unwrap().starts_with("waiting for region")));
    drop(slow);

    let table = String::from_utf8(pi.wait_with_output().unwrap().stdout).unwrap();
    let regions = Vec::from_iter(table.lines().filter_map(|row| row.split(' ').next()));
    assert_eq!(regions, ["eu-west1", "us-central1"]);
}

/// `Home::pi` leaves out the notes about slow answers, so no other test notices a needless one.
#[test]
fn only_an_answer_that_takes_over_a_second_gets_a_note() {
    let home = home();
    let started = Instant::now();
    let ran = CommandOutput::from(home.command().args(["get", "secrets", "-o=name"]).output().unwrap());

    let was_slow = started.elapsed() > Duration::from_secs(1);
    assert!(ran.prints("").err.is_empty() || was_slow, "{ran:?}");
}
