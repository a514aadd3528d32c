//! Tests of kubectl compatibility and of safeguards against user mistakes, using the fake gateway.

use std::io::Write as _;
use std::process::Child;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use pi_test_support::{CommandOutput, Exit};

use crate::fake::Fake;
use crate::home::{
    Home, client_of, create, home_of, lines_of, numbered_manifests, secret_manifest, two_regions,
};

const ID: &str = "--request-id";

/// The payload's registries and users, such as `quay.io=bob`.
fn logins(home: &Home, name: &str) -> Vec<String> {
    let json = home.pi(&["secret", "get", name, "--reveal"]).json();
    let auths = json["auths"].as_object().unwrap();
    auths.iter().map(|(server, login)| format!("{server}={}", login["username"].as_str().unwrap())).collect()
}

#[test]
fn a_new_password_keeps_registry_and_username() {
    let home = two_regions();
    create(&home, "x", &["--docker-server=quay.io", "--docker-email=b@c.d"]).prints("secret/x created\n");
    let update = ["secret", "update", "x", "--docker-server=quay.io", "--docker-password-stdin"];
    let note = "note: the new password is for quay.io (user bob)\n";
    assert_eq!(home.pi_stdin(&update, "new\n").prints("secret/x updated\n").err, note);
    assert_eq!(logins(&home, "x"), ["quay.io=bob"]);
    let payload = home.pi(&["secret", "get", "x", "--reveal"]).out;
    assert!(payload.contains(r#""password":"new","email":"b@c.d""#), "{payload}");
}

#[test]
fn an_update_reads_the_payload_once() {
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    let server = "--docker-server=127.0.0.1:1";
    let update = ["secret", "update", "x", server, "--docker-password-stdin"];
    let user = "--docker-username=al";
    for more in [&[][..], &[user], &[user, "--merge"]] {
        create(&home, "x", &[server]).succeeded();
        home.pi_stdin(&[&update[..], more].concat(), "new").prints("secret/x updated\n");
        home.run("secret delete x").succeeded();
        assert_eq!(fake.accesses.swap(0, Ordering::Relaxed), 1, "{more:?}");
    }
}

#[test]
fn a_password_update_sends_no_request_that_needs_the_read_role() {
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    create(&home, "x", &["--docker-server=127.0.0.1:1"]);
    let options = ["--expect-revision=1", "--request-id=01936f4e-7c00-7abc-8def-0123456789ab", "--merge"];
    for (at, option) in options.into_iter().enumerate() {
        let update =
            ["secret", "update", "x", "--docker-server=127.0.0.1:1", "--docker-password-stdin", option];
        home.pi_stdin(&update, &format!("new{at}")).prints("secret/x updated\n");
        assert_eq!(fake.gets.load(Ordering::Relaxed), 0, "{option}");
    }
}

#[test]
fn a_password_update_keeps_a_concurrently_added_login() {
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    create(&home, "x", &["--docker-server=127.0.0.1:1"]);
    let update = ["secret", "update", "x", "--docker-password-stdin"];
    let mut waiting =
        home.start(&[&update[..], &["--docker-server=127.0.0.1:1"]].concat(), home.directory.path());
    let deadline = Instant::now() + Duration::from_secs(60);
    while fake.accesses.load(Ordering::Relaxed) == 0 && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(10));
    }
    let other = ["--docker-server=127.0.0.1:2", "--docker-username=al", "--merge"];
    home.pi_stdin(&[&update[..], &other].concat(), "pw\n").prints("secret/x updated\n");
    waiting.stdin.take().unwrap().write_all(b"new\n").unwrap();
    assert_eq!(waiting.wait_with_output().unwrap().stdout, b"secret/x updated\n");
    assert_eq!(logins(&home, "x"), ["127.0.0.1:1=bob", "127.0.0.1:2=al"]);
}

#[test]
fn a_new_password_for_one_of_several_registries_keeps_the_others() {
    let home = two_regions();
    create(&home, "x", &["--docker-server=quay.io"]);
    let gcr = ["--docker-server=gcr.io", "--docker-username=al", "--merge"];
    let update = ["secret", "update", "x", "--docker-password-stdin"];
    home.pi_stdin(&[&update[..], &gcr].concat(), "pw\n").prints("secret/x updated\n");
    home.pi_stdin(&update, "new\n").fails(Exit::Usage, "Choose one with --docker-server (quay.io, gcr.io)");
    let updated = home.pi_stdin(&[&update[..], &gcr[..1]].concat(), "new\n");
    updated.prints("secret/x updated\n");
    assert_eq!(updated.err, "note: the new password is for gcr.io (user al)\n");
    assert_eq!(logins(&home, "x"), ["quay.io=bob", "gcr.io=al"]);
}

#[test]
fn an_update_never_guesses_a_registry() {
    let home = two_regions();
    let stored =
        r#"{"auths":{"a.io":{"username":"u","password":"p"},"b.io":{"username":"u","password":"p"}}}"#;
    home.pi_stdin(&["secret", "create", "x", "--from-file=-"], stored).prints("secret/x created\n");
    let update = |more: &[&str]| {
        home.pi_stdin(&[&["secret", "update", "x", "--docker-password-stdin"], more].concat(), "new")
    };

    for more in [&[][..], &["--docker-username=al"], &["--docker-username=al", "--merge"]] {
        update(more).fails(Exit::Usage, "Choose one with --docker-server (a.io, b.io)");
    }
    update(&["--docker-server=c.io"]).fails(Exit::Usage, "only for a.io, b.io. To add a registry");
    create(&home, "x", &["--docker-server=c.io", "-r=eu-west1"]);
    create(&home, "y", &["--docker-server=c.io", "-r=eu-west1"]);
    create(&home, "y", &["--docker-server=d.io"]);
    update(&["--docker-username=al", "--all-regions"]).fails(Exit::Usage, "several registries");
    home.pi_stdin(&["secret", "update", "y", "--docker-password-stdin", "--all-regions"], "new")
        .fails(Exit::Usage, "differs between");
    assert_eq!(logins(&home, "x"), ["a.io=u", "b.io=u"]);
}

#[test]
fn a_list_of_registries_is_refused_as_an_address() {
    let home = two_regions();
    create(&home, "x", &["--docker-server=a.io"]);
    for server in ["--docker-server=a.io,b.io", "--docker-server=a.io;b.io", "--docker-server=a.io, b.io"] {
        create(&home, "y", &[server]).fails(Exit::Usage, "takes one registry");
        home.pi(&["secret", "create", "y", "--from-docker-config", server])
            .fails(Exit::Usage, "takes one registry");
        home.pi_stdin(&["secret", "update", "x", "--docker-password-stdin", server], "new")
            .fails(Exit::Usage, "takes one registry");
    }
}

#[test]
fn a_new_password_reaches_every_spelling_of_its_registry() {
    let home = two_regions();
    let stored = r#"{"auths":{"r.io":{"auth":"Ym9iOm9sZA=="},"r.io:443":{"auth":"Ym9iOm9sZA=="}}}"#;
    home.pi_stdin(&["secret", "create", "x", "--from-file=-"], stored).prints("secret/x created\n");
    let update = |more: &[&str]| {
        let args = [&["secret", "update", "x", "--docker-password-stdin"], more].concat();
        home.pi_stdin(&args, "new").prints("secret/x updated\n").err.clone()
    };

    update(&["--docker-server=r.io"]);
    assert_eq!(home.pi(&["secret", "get", "x", "--reveal"]).out.matches(r#""password":"new""#).count(), 2);
    let warnings = update(&["--docker-server=r.io", "--docker-username=al", "--merge"]);
    assert!(warnings.contains("the login for r.io:443 was also replaced"), "{warnings}");
    assert_eq!(logins(&home, "x"), ["r.io=al", "r.io:443=al"]);
    update(&["--docker-server=r.io", "--docker-username=bob"]);
    assert_eq!(logins(&home, "x"), ["r.io=bob", "r.io:443=bob"]);
}

#[test]
fn an_annotation_with_the_password_is_not_sent() {
    let home = two_regions();
    let created = create(&home, "x", &["--annotation=cause=--docker-password=pw", "--annotation=owner=web"]);
    created.reports("annotation cause was dropped");
    home.pi(&["get", "secrets", "x", "-o", "jsonpath={.metadata.annotations}"]).prints(r#"{"owner":"web"}"#);

    // The copy exceeds the limit of annotations, and is dropped before that is checked.
    let payload = format!(r#"{{"auths":{{"r.io":{{"username":"a","password":"{}"}}}}}}"#, "p".repeat(4_000));
    let mut manifest = serde_json::json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/dockerconfigjson",
        "metadata": {"name": "y"}, "stringData": {".dockerconfigjson": payload},
    });
    manifest["metadata"]["annotations"] = serde_json::json!({"kapp.k14s.io/original": manifest.to_string()});
    let applied = home.pi_stdin(&["apply", "-f", "-"], &manifest.to_string());
    applied.exits(Exit::Success).reports("kapp.k14s.io/original was dropped");
}

#[test]
fn an_update_skips_a_region_whose_secret_cannot_be_read() {
    let fake = Fake::start(&["eu-west1", "us-central1"], &["eu-west1"]);
    let home = home_of(&fake);
    create(&home, "x", &["--docker-server=quay.io"]);
    let update = ["secret", "update", "x", "--docker-server=quay.io", "--docker-password-stdin"];
    let updated = home.pi_stdin(&[&update[..], &["--all-regions"]].concat(), "new\n");
    assert!(updated.code == Exit::Partial && updated.out == "us-central1: secret/x updated\n", "{updated:?}");
    updated.reports("\nerror: eu-west1: region eu-west1 has had no leader");
    assert_eq!(logins(&home, "x"), ["quay.io=bob"]);
    home.pi_stdin(&["secret", "update", "y", "--docker-password-stdin"], "new\n")
        .fails(Exit::Error, "\"y\" not found");
}

#[test]
fn an_export_acts_in_another_region_only_with_r() {
    let fake = Fake::start(&["eu-west1", "us-central1"], &[]);
    let home = client_of(&fake).var("PI_TOKEN", "insecure:acme");
    home.pi(&["config", "set-context", "here", "--region=us-central1"]);
    home.pi(&["config", "use-context", "here"]);
    create(&home, "x", &["--all-regions"]);
    home.file("x.yaml", &home.pi(&["get", "secret", "x", "--reveal", "-o=yaml", "-r=eu-west1"]).out, 0o600);
    let refusal = "the input was exported from eu-west1, but this command would act in us-central1. Nothing \
                   was changed. To act only in eu-west1, add -r eu-west1. To use the export in other regions, \
                   list them: -r us-central1";
    for verb in ["create", "apply", "replace", "replace --force", "delete", "secret import"] {
        home.run(&format!("{verb} -f x.yaml")).fails(Exit::Usage, refusal);
        home.run(&format!("{verb} -f x.yaml --all-regions"))
            .fails(Exit::Usage, "replace --all-regions with -r eu-west1");
    }

    home.run("delete -f x.yaml -r us-central1").prints("secret \"x\" deleted\n");
    assert_eq!(home.run("apply -f x.yaml -r us-central1").prints("secret/x created\n").err, "");

    home.run("config set-context here --region=eu-west1,us-central1");
    home.run("delete -f x.yaml").fails(Exit::Usage, "list them: -r eu-west1,us-central1");
    home.var("PI_REGION", "us-central1").run("delete -f x.yaml").prints("secret \"x\" deleted\n");
}

#[test]
fn merge_adds_entries_and_a_file_warns_of_the_logins_that_it_removes() {
    let home = two_regions();
    create(&home, "x", &["--docker-server=quay.io", "-l", "team=a,tier=b"]);
    let update = ["secret", "update", "x", "--docker-username=al", "--docker-password-stdin"];
    let gcr = [&update[..], &["--docker-server=gcr.io"]].concat();
    let merged = home.pi_stdin(&[&gcr[..], &["--merge", "-l", "team=c"]].concat(), "pw\n");
    merged.prints("secret/x updated\n");
    assert_eq!(
        (merged.err.as_str(), logins(&home, "x")),
        ("", vec!["quay.io=bob".into(), "gcr.io=al".into()])
    );
    home.pi(&["get", "secrets", "x", "-o", "jsonpath={.metadata.labels}"])
        .prints(r#"{"team":"c","tier":"b"}"#);

    let file = r#"{"auths":{"gcr.io":{"username":"al","password":"pw"}}}"#;
    let replaced = home.run_stdin("secret update x --from-file=-", file);
    replaced.prints("secret/x updated\n").reports("`pi secret rollback x -n default -r us-central1`");
    assert!(replaced.err.starts_with("Warning: the login for quay.io was removed"), "{}", replaced.err);
    home.run("secret update x -l team=d")
        .fails(Exit::Usage, "has labels that the command does not name: tier");
    assert_eq!(home.pi(&["secret", "update", "x", "--clear-labels"]).err, "");
}

#[test]
fn single_labels_are_set_and_removed() {
    let home = two_regions();
    create(&home, "x", &["-l", "team=a"]);
    home.pi(&["label", "secret", "x", "tier=b"]).prints("secret/x labeled\n");
    home.pi(&["label", "secret", "x", "tier=b"]).prints("secret/x not labeled\n");
    home.pi(&["label", "secret/x", "team=c"])
        .fails(Exit::Error, "has the label team=a. To replace it, add --overwrite");
    home.pi(&["label", "secret/x", "team=c", "tier-", "--overwrite"]).prints("secret/x labeled\n");
    let table = home.pi(&["get", "secrets", "--show-labels"]).out;
    assert!(table.contains("AGE   LABELS\n") && table.ends_with("team=c\n"), "{table}");
    home.pi(&["label", "secret", "x"]).fails(Exit::Usage, "at least one label update is required");
    home.pi(&["label", "pod", "x", "a=b"]).fails(Exit::Usage, "labels of pods cannot be changed");
}

#[test]
fn templates_and_sorting_work_as_in_kubectl() {
    let home = two_regions();
    for name in ["a", "b"] {
        create(&home, name, &["-l", if name == "a" { "rank=2" } else { "rank=1" }]);
    }
    home.pi(&["get", "secrets", "-o", "jsonpath={.items[*].metadata.name}"]).prints("a b");
    home.pi(&["get", "secrets", "-o", "name", "--sort-by=.metadata.labels.rank"])
        .prints("secret/b\nsecret/a\n");
    let payload = r"jsonpath={.data.\.dockerconfigjson}";
    home.pi(&["get", "secret", "a", "-o", payload]).fails(Exit::Usage, "--reveal");
    let revealed = home.pi(&["get", "secret", "a", "--reveal", "-o", payload]).out;
    assert!(revealed.starts_with("eyJhdXRocyI6"), "{revealed}");
    home.pi(&["get", "secrets", "-o", "jsonpath={.items[}"]).fails(Exit::Usage, "invalid JSONPath template");
}

#[test]
fn delete_supports_dry_run_and_boolean_flag_values() {
    let home = two_regions();
    create(&home, "x", &[]);
    home.pi(&["delete", "secret", "x", "--dry-run"]).prints("secret \"x\" deleted (dry run)\n");
    home.pi(&["secret", "delete", "--all", "-A", "--dry-run=server"])
        .prints("secret \"x\" deleted in namespace default (server dry run)\n");
    home.pi(&["delete", "secret", "nope", "--dry-run"]).fails(Exit::Error, "not found");
    assert!(home.pi(&["get", "secrets", "--no-headers=true"]).out.starts_with("x "));
    // Without a terminal there is no confirmation prompt.
    home.pi(&["secret", "delete", "--all", "-A"]).prints("secret \"x\" deleted in namespace default\n");
    home.pi(&["delete", "secret", "x", "--ignore-not-found=true"]).prints("");
    home.pi(&["delete", "secret", "x", "--ignore-not-found=false"]).fails(Exit::Error, "not found");
}

#[test]
fn deleting_secrets_but_not_pods_is_a_partial_success() {
    // The fake has no pod service, so every request for pods fails.
    let home = two_regions();
    for objects in [["secrets/x", "pods/x"], ["secrets,pods", "--all"]] {
        create(&home, "x", &["--docker-server=127.0.0.1:1"]);
        let ran = home.pi(&[&["delete"], &objects[..]].concat());
        assert_eq!((ran.code, ran.out.as_str()), (Exit::Partial, "secret \"x\" deleted\n"), "{}", ran.err);
    }
}

#[test]
fn an_unknown_outcome_ends_with_the_command_that_completes_it() {
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    let ran = create(&home, "lost", &["--request-timeout=60s", "-n", "prod"]);
    ran.fails(
        Exit::Unknown,
        "To retry the request safely and see its outcome, run this command within 10 minutes:\n",
    );
    let command = ran.err.lines().last().unwrap().trim();
    assert!(
        command.starts_with(
            "pi secret create lost --docker-username=bob --docker-password-stdin --request-timeout=60s -n prod \
             -r us-central1 --request-id "
        ),
        "{command}"
    );
    assert!(command.ends_with("# with the same standard input"), "{command}");
}

/// Presses Ctrl-C once the request for the secret `hangs` has arrived.
fn interrupt_hanging(fake: &Fake, child: Child) -> CommandOutput {
    fake.await_hanging();
    rustix::process::kill_process(rustix::process::Pid::from_child(&child), rustix::process::Signal::INT)
        .unwrap();
    child.wait_with_output().unwrap().into()
}

/// Starts `pi VERB` with three documents: a pod, the secret `name`, and the secret `hangs`.
fn start_with_pod_first(home: &Home, verb: &str, name: &str) -> Child {
    let payload = r#"{"auths":{"r.io":{"auth":"Ym9iOnB3"}}}"#;
    let pod = home.run("run web --image=app --dry-run=client -o yaml").out;
    let documents = [pod, secret_manifest(name, payload), secret_manifest("hangs", payload)];
    home.file("all.yaml", &documents.join("---\n"), 0o600);
    home.start(&[verb, "-f", "all.yaml", "--request-timeout=60s"], home.directory.path())
}

#[test]
fn a_failed_write_is_reported_before_the_next_one_even_if_a_pod_comes_earlier() {
    for verb in ["create", "apply"] {
        let fake = Fake::start(&["us-central1"], &[]);
        let home = home_of(&fake);
        let mut child = start_with_pod_first(&home, verb, "refused");

        fake.await_hanging();
        let next_line = lines_of(child.stderr.take().unwrap());
        let first = next_line();
        child.kill().unwrap();

        assert!(first.starts_with("error: all.yaml: document 2: "), "{first}");
        assert_eq!(child.wait().unwrap().code(), None, "the next write still hangs");
    }
}

#[test]
fn ctrl_c_reports_the_secrets_that_were_stored_before_an_earlier_pod() {
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);

    let CommandOutput { code, out, err } =
        interrupt_hanging(&fake, start_with_pod_first(&home, "create", "stored"));

    assert_eq!((code, out.as_str()), (Exit::Unknown, "secret/stored created\n"), "{err}");
    assert!(err.contains("document 3") && !err.contains("document 1"), "{err}");
}

#[test]
fn an_interrupted_change_ends_with_the_command_that_completes_it() {
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    let args = ["secret", "create", "hangs", "--docker-username=bob", "--docker-password=canary"];
    let ran = interrupt_hanging(&fake, home.start(&args, home.directory.path()));
    let message = &ran.exits(Exit::Unknown).err;
    assert!(
        message.contains("interrupted. The change may have been applied") && message.contains(ID),
        "{message}"
    );
    assert!(!message.contains("canary") && message.contains("--docker-username=bob"), "{message}");
}

#[test]
fn rows_of_healthy_regions_do_not_wait_for_one_that_is_down() {
    let fake = Fake::start(&["eu-west1", "us-central1"], &["eu-west1"]);
    let home = home_of(&fake);
    create(&home, "x", &[]);
    let ran = home.pi(&["get", "secrets", "--all-regions"]);
    let longest = fake.down_timeouts.lock().unwrap().iter().max().copied().unwrap();
    assert!(longest < Duration::from_secs(1), "{longest:?}");
    assert!(ran.code == Exit::Partial && ran.out.contains("us-central1   x "), "{ran:?}");
    ran.reports("error: eu-west1: region eu-west1 has had no leader");
}

#[test]
fn a_credential_file_is_a_whole_configuration() {
    let fake = Fake::start(&["us-central1"], &[]);
    let operator = client_of(&fake).var("PI_TOKEN", "insecure-operator:ops");
    let create = ["credential", "create", "alice", "--tenant=acme", "--role=admin", "-r", "us-central1"];
    let created = operator.pi(&[&create[..], &["--output=alice.yaml"]].concat());
    created.succeeded();
    let file = operator.read("alice.yaml");

    let alice = Home::new();
    alice.file("alice.yaml", &file, 0o600);
    let view = alice.pi(&["--config=alice.yaml", "config", "view", "-o", "json"]).json();
    assert_eq!(view["clusters"][0]["cluster"]["server"], fake.address);
    assert_eq!(view["clusters"][0]["cluster"]["cluster-name"], "dev");
    assert_eq!(view["contexts"][0]["context"]["region"], "us-central1");
    // The fake accepts only unsigned tokens. Its rejection shows that the request reached it.
    alice.pi(&["--config=alice.yaml", "get", "secrets"]).fails(Exit::Error, "no credential");
    alice
        .pi(&["--config=alice.yaml", "config", "use-context", "alice"])
        .fails(Exit::Usage, "pi config import alice.yaml");

    alice.pi(&["config", "import", "alice.yaml"]).prints("Imported context alice (the current one).\n");
    alice.pi(&["get", "secrets"]).fails(Exit::Error, "no credential");
    alice.pi(&["config", "set-context", "alice", "-n", "prod"]);
    alice.pi(&["config", "import", "alice.yaml"]).prints("Imported context alice (the current one).\n");
    operator.pi(&[&create[..], &["--output=other.yaml"]].concat());
    alice.file("other.yaml", &operator.read("other.yaml"), 0o600);
    alice
        .pi(&["config", "import", "other.yaml"])
        .prints("Imported context alice-2 (to use it: `pi config use-context alice-2`).\n");

    // Contexts that differ only in region stay separate. A context without a cluster name keeps its
    // implicit cluster after a second cluster is imported.
    let bob = Home::new();
    let text = "kind: Config\nclusters: [{name: dev, cluster: {server: \"g:1\"}}]\nusers: [{name: u, user: {token: t}}]\n\
                contexts: [{name: us, context: {user: u, region: us}}, {name: eu, context: {user: u, region: eu}}]\n\
                current-context: eu\n";
    bob.file("two.yaml", text, 0o600);
    bob.pi(&["config", "import", "two.yaml"]).prints("Imported context eu, us (the current one).\n");
    bob.file("alice.yaml", &file, 0o600);
    bob.pi(&["config", "import", "alice.yaml"]);
    let contexts = bob.pi(&["config", "get-contexts", "--no-headers"]).out;
    let rows: Vec<Vec<&str>> = contexts.lines().map(|row| row.split_whitespace().collect()).collect();
    assert_eq!(rows[1..], [vec!["*", "eu", "dev", "u", "eu"], vec!["us", "dev", "u", "us"]]);
    alice.pi(&["--config=nowhere", "get", "secrets"]).fails(Exit::Error, "--config nowhere: no such file");
}

#[test]
fn a_shell_completes_names_of_the_cluster_and_of_the_configuration() {
    let fake = Fake::start(&["eu-west1", "us-central1"], &[]);
    let home = home_of(&fake);
    for name in ["db", "dc", "web"] {
        create(&home, name, &[]);
    }

    // Completion gives up after 900 ms, which a busy machine can exceed. So this test replaces the
    // clock of `Home` with a slow one.
    #[cfg(target_os = "linux")]
    let clock = pi_test_support::preload::slow_clock(&home.path(""), &["pi"]).unwrap();
    let completed = |words: &[&str]| {
        let home = home_of(&fake)
            .var("PI_COMPLETE", "bash")
            .var("_CLAP_IFS", "\n")
            .var("_CLAP_COMPLETE_INDEX", (words.len() - 1).to_string());
        #[cfg(target_os = "linux")]
        let home = home.var("LD_PRELOAD", clock.to_str().unwrap());
        home.pi(&[&["--"], words].concat()).out
    };
    assert_eq!(completed(&["pi", "secret", "get", "d"]), "db\ndc");
    assert_eq!(completed(&["pi", "get", "secrets", "w"]), "web");
    assert_eq!(completed(&["pi", "delete", "secrets/w"]), "secrets/web");
    assert_eq!(completed(&["pi", "get", "secrets", "-n", "d"]), "default");
    assert_eq!(completed(&["pi", "get", "secrets", "-r", "eu"]), "eu-west1");
    assert_eq!(completed(&["pi", "get", "secrets", "-r", "eu-west1", "d"]), "", "eu-west1 has no secrets");
    assert!(completed(&["pi", "secret", "create", "x", "--docker-pass"]).contains("--docker-password-stdin"));

    // The list's second page fails, so only the first is offered.
    create(&home, "unlisted", &[]);
    assert_eq!(completed(&["pi", "secret", "get", "d"]), "db\ndc");
    assert_eq!(completed(&["pi", "get", "secrets", "-n", "d"]), "default");
}

#[test]
fn create_secret_generic_accepts_dockerconfigjson() {
    let home = two_regions();
    home.file("config.json", r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"}}}"#, 0o600);
    let generic = ["create", "secret", "generic", "x", "--from-file=.dockerconfigjson=config.json"];
    home.pi(&[&generic[..], &["--type=kubernetes.io/dockerconfigjson"]].concat())
        .prints("secret/x created\n");
    home.pi(&["secret", "get", "x", "--reveal"]).prints(r#"{"auths":{"quay.io":{"auth":"Ym9iOnB3"}}}"#);
    home.pi(&generic).fails(Exit::Usage, "The only supported value is --type=kubernetes.io/dockerconfigjson");
    let yaml = home.pi(&["get", "secret", "x", "-o", "yaml"]).out;
    home.file("a.yaml", &yaml, 0o600);
    // The manifest has no payload, because a deletion needs only the kind and name.
    home.pi(&["delete", "-f", "a.yaml,a.yaml", "--ignore-not-found"]).prints("secret \"x\" deleted\n");
    home.pi(&["secret", "create", "x", "--username=bob"])
        .fails(Exit::Usage, "did you mean --docker-username?");
}

#[test]
fn a_manifest_far_over_the_quota_is_not_sent_whole() {
    let ran = two_regions().pi_stdin(&["create", "-f", "-"], &numbered_manifests(0..150));
    assert_eq!(
        (ran.code, ran.out.lines().count(), ran.err.matches("quota exceeded").count()),
        (Exit::Partial, 8, 100)
    );
    assert!(ran.err.ends_with("42 further objects were not changed\n"), "{}", ran.err);
}
