//! What scripts for kubectl contain, and what users paste. `tests/e2e` has the cases with pods.

use std::io::{BufRead, BufReader};

use pi_test_support::Exit;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::fake::Fake;
use crate::home::{Home, client_of, create, two_regions};

/// No server is configured, so each refusal precedes the first request.
#[test]
fn what_cannot_work_is_refused_with_a_tip() {
    const PULLED: &str = "--for=condition=ImagesPulled";
    for (line, tip) in [
        ("wait pod/a --for=condition=ready", PULLED),
        ("wait pod/a --for=create --for=condition=Ready=False", PULLED),
        ("wait pod/a --for=jsonpath={.status.phase}=Running", PULLED),
        ("wait pod/a --for=jsonpath=.status.phase=Succeeded", PULLED),
        ("wait pod/a --for=jsonpath={.status.containerStatuses[0].ready}=true", PULLED),
        ("wait pod/a --for=jsonpath={.status.conditions[?(@.type=='Ready')].status}=True", PULLED),
        ("wait pod/a --for=jsonpath={.status.reason}=", "expected one path"),
        ("wait pod/a --for=jsonpath={.status.reason}ImagesPulled", "expected one path"),
        ("wait pod/a --for=jsonpath=", "expected one path"),
        ("wait pod/a --for=jsonpath={.spec.containers[?(@.name=~/a/)].image}=a", "cannot evaluate =~"),
        ("get pods -o jsonpath={.items[?(@.a==@.b)]}", "cannot evaluate @.b"),
        ("get pods --sort-by=..a..b..c..d..e..f..g", "limit 6"),
        ("wait pod/a --for=condition=ImagesPulled=", "True, False or Unknown"),
        ("wait pod/a --for=create --for=delete", "another --for"),
        ("wait pods --for=delete --selector=", "no name was specified"),
        ("wait secret/a --for=jsonpath={.data}", "does not read the payload"),
        ("wait secret/a --for=condition=ImagesPulled", "secrets have no conditions"),
        ("run a --image=a --rm -it -- sh", "Pi runs no containers"),
        ("run a --image=a --overrides=[]", "Expected a JSON object"),
        (r#"run a --image=a --overrides={"spec":{"containers":[{"name":"a"}]}}"#, "image: Required value"),
        ("logs a", "pi describe pod"),
        ("-n b exec a -- sh", "Pi runs no containers"),
        ("events", "pi get events"),
        ("patch sa/default -p {}", "imagePullSecrets"),
        ("create serviceaccount a", "imagePullSecrets"),
        ("get sa default", "imagePullSecrets"),
        ("patch secret a -p {}", "pi secret update --merge"),
        ("annotate secret a b=c", "pi secret update --merge"),
        ("--kubeconfig=a get pods", "use --config"),
        ("get pods -o custom-columns=A:.a", "jsonpath"),
        ("create ns Shop", "RFC 1123"),
        ("delete ns shop -r eu", "`pi delete secrets --all -n shop -r eu`"),
        ("delete pods --field-selector=status.phase!=Running", "only the verb get"),
        ("get pods --field-selector=type=a", "field label not supported"),
        ("get pods --field-selector=status.phase", "expected FIELD=VALUE"),
        ("get pods a --field-selector=metadata.name=a", "name cannot be provided"),
        ("get pods -w --field-selector=metadata.name=a", "cannot be used with"),
        ("get events a", "involvedObject.name"),
    ] {
        println!("pi {line}");
        Home::new().run(line).fails(Exit::Usage, tip);
    }
}

#[test]
fn a_namespace_may_be_repeated_but_not_contradicted() {
    let home = two_regions();
    create(&home, "db", &["-n", "a", "--namespace=a"]).prints("secret/db created\n");
    home.run("delete secret db -n b -n a").fails(Exit::Usage, "different values");
    home.run("-n b -n a delete secret db").fails(Exit::Usage, "different values");
    home.run("-n b get secrets -n a -o name").prints("secret/db\n");
}

#[test]
fn a_name_with_its_type_means_the_same_as_the_name() {
    let home = two_regions();
    create(&home, "secret/db", &[]).prints("secret/db created\n");
    for verb in ["get -o name", "describe", "history", "rollback", "audit", "readers", "delete --dry-run"] {
        let [bare, typed] = ["db", "secret/db"].map(|name| home.run(&format!("secret {verb} {name}")));
        assert_ne!(typed.code, Exit::Usage, "{typed:?}");
        assert_eq!((typed.code, typed.out), (bare.code, bare.out), "{verb}");
    }
    home.run("secret delete pod/db").fails(Exit::Usage, "Specify only the name");
}

#[test]
fn a_duration_in_expires_gets_a_note_with_its_result() {
    const NOTE: &str = "note: the login expires in";

    let expiring = |time| create(&Home::new(), "db", &["--dry-run", "--expires", time]);
    expiring("3m").reports(&format!("{NOTE} 3 minutes, at 2"));

    let dated = expiring("2200-03-01 12:00:00 UTC");
    assert!(dated.code == Exit::Success && !dated.err.contains(NOTE), "{dated:?}");
}

/// Quadratic work would exceed the limit of CPU time, of which linear work needs a few percent.
#[test]
fn a_docker_configuration_with_many_logins_is_read_in_linear_time() {
    let home = Home::new();
    let entries = Vec::from_iter((0..20_000).map(|n| format!(r#""r{n}.test":{{"auth":"Ym9iOnB3"}}"#)));
    home.file(".docker/config.json", &format!(r#"{{"auths":{{{}}}}}"#, entries.join(",")), 0o600);

    let pi = home.start(&["secret", "create", "x", "--from-docker-config", "--dry-run"], &home.path(""));
    let seconds = Some(120);
    prlimit(Some(Pid::from_child(&pi)), Resource::Cpu, Rlimit { current: seconds, maximum: seconds })
        .unwrap();
    let output = pi.wait_with_output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("Choose one registry"), "{output:?}");
}

#[test]
fn a_wait_shows_its_progress_only_on_a_terminal_and_ends_with_the_event() {
    if pi_test_report::lacks(&["script"]) {
        return;
    }
    let home = two_regions();
    let piped = home.run("wait secret/db --for=create --timeout=600ms");
    assert_eq!((piped.code, piped.err.contains("waiting for create")), (Exit::Error, false), "{piped:?}");

    let creation = "secret create db --docker-username=bob --docker-password=pw";
    for (goal, event, result) in [
        ("create", creation, "secret/db condition met"),
        ("delete", "delete secret db", "secret/db condition met"),
        ("create", creation, "secret/db condition met"),
        ("jsonpath=.metadata.generation=9", "delete secret db", "was deleted during the wait"),
    ] {
        let mut script = home.start_on_terminal(&format!("\"$PI\" wait secret/db --for={goal} --timeout=2m"));
        let mut screen = BufReader::new(script.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert!(screen.any(|line| line.contains(&format!("waiting for {goal} on secrets/db: "))), "{goal}");

        home.run(event).succeeded();
        assert!(screen.any(|line| line.contains(result)), "{goal}");
        assert_eq!(script.wait().unwrap().success(), result.ends_with("met"));
    }
}

#[test]
fn a_wait_blames_the_region_only_if_it_answered_no_read_of_the_round() {
    let home = two_regions();
    create(&home, "db", &[]);
    let wait = |words: &str| home.run(&format!("wait secrets {words} --for=delete --request-timeout=2m"));

    // The first read has all of this time, and the second uses up the rest.
    let ran = wait("db unanswered last --timeout=8s");
    ran.fails(Exit::Error, "secrets/db: it still exists\n");
    ran.reports("secrets/unanswered: the time ran out during its check\n");
    ran.reports("secrets/last: it has not been checked yet\n");

    wait("unanswered db --timeout=1ms")
        .fails(Exit::Error, "secrets/db: region us-central1 did not answer in time");
}

#[test]
fn a_manifests_region_is_quoted_in_advice() {
    let home = client_of(&Fake::start(&["us-central1"], &[])).var("PI_TOKEN", "insecure:acme");
    home.run("config set-context c --region=us-central1");
    home.run("config use-context c");
    let manifest = "{apiVersion: v1, kind: Secret, metadata: {name: db, region: 'x; echo hi'}}";

    for line in ["delete -f -", "wait -f - --for=delete"] {
        home.run_stdin(line, manifest).reports("add -r 'x; echo hi'");
    }
}

#[test]
fn the_shell_completes_conditions_and_types() {
    let home = Home::new().var("PI_COMPLETE", "fish");
    home.run("-- pi wait --for condition=I").prints("condition=ImagesPulled\n");
    home.run("-- pi get ev").prints("events\n");
    home.run("-- pi run a --image-pull-policy A").prints("Always\n");
}

#[test]
fn malformed_overrides_are_not_quoted() {
    let ran = Home::new().run(r#"run a --image=a --overrides={"env":"hunter2""#);
    ran.fails(Exit::Usage, "invalid --overrides");
    assert!(!ran.err.contains("hunter2"), "{ran:?}");
}
