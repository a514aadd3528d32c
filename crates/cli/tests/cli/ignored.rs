//! A change is refused if it would ignore a part of its input: an option, a field or a document.

use pi_test_support::Exit;

use crate::home::{Home, create, secret_manifest, two_regions};

const PAYLOAD: &str = r#"{"auths":{"r.io":{"username":"bob","password":"first"}}}"#;
const POD: &str =
    "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: a, image: a}]}}";

#[test]
fn two_documents_for_one_secret_are_refused_if_they_differ() {
    let home = two_regions();
    let first = secret_manifest("db", PAYLOAD);
    let with = |second: &str| format!("{}---\n{first}---\n{second}", secret_manifest("other", PAYLOAD));
    let conflict = "document 2 and standard input: document 3 both define secret \"db\" in namespace default";

    let other_password = first.replace("first", "second").replace("name: db", "name: db, namespace: default");
    for verb in ["create", "apply", "replace --force", "secret import"] {
        home.run_stdin(&format!("{verb} -f -"), &with(&other_password)).fails(Exit::Error, conflict);
    }
    let other_labels = first.replace("name: db", "name: db, labels: {a: b}");
    home.run_stdin("apply -f -", &with(&other_labels)).fails(Exit::Error, conflict);
    home.run("secret list -o name").prints("");

    let repeated = home.run_stdin("apply -f -", &with(&first));
    assert_eq!(repeated.prints("secret/other created\nsecret/db created\nsecret/db unchanged\n").err, "");
    home.run_stdin("apply -f -", &with(&other_password.replace("default", "shop"))).succeeded();
}

#[test]
fn a_malformed_or_misplaced_date_is_refused() {
    const FORM: &str = "exactly this form";
    let home = two_regions();
    create(&home, "db", &["--docker-server=r.io"]).succeeded();
    let stored = || home.run("secret list --reveal -o json").succeeded();
    let before = stored();

    let malformed = PAYLOAD.replace(r#""username""#, r#""secrets.pi/expires":"2200-01-01","username""#);
    let misplaced = PAYLOAD.replace(r#""auths""#, r#""secrets.pi/expires":"2200-01-01T00:00:00Z","auths""#);
    for payload in [&malformed, &misplaced] {
        for line in ["secret create new --from-file=-", "secret update db --from-file=-"] {
            home.run_stdin(line, payload).fails(Exit::Error, FORM);
        }
        for verb in ["create", "apply", "replace", "apply --dry-run=client"] {
            home.run_stdin(&format!("{verb} -f -"), &secret_manifest("db", payload)).fails(Exit::Error, FORM);
        }
    }
    assert_eq!(stored(), before);

    // `--expires` replaces the malformed date.
    home.run_stdin("secret create dated --from-file=- --expires=90d", &malformed).succeeded();

    // An import stores what Kubernetes has, and a manifest may repeat what is stored.
    let manifest = secret_manifest("moved", &malformed);
    home.run_stdin("secret import -f -", &manifest).prints("default: secret/moved created\n").reports(FORM);
    home.run_stdin("apply -f -", &manifest).prints("secret/moved unchanged\n").reports(FORM);
    home.run_stdin("secret update moved --from-file=-", &malformed).prints("secret/moved unchanged\n");
}

#[test]
fn a_region_that_is_down_stops_no_repetition_in_another_but_does_stop_the_copy_of_its_export() {
    let fake = crate::fake::Fake::start(&["eu-west1", "us-central1"], &[]);
    fake.fails_fast.store(true, std::sync::atomic::Ordering::Relaxed);
    let home = crate::home::home_of(&fake);
    let manifest =
        secret_manifest("db", &PAYLOAD.replace(r#""auths""#, r#""secrets.pi/expires":"1","auths""#));
    home.run_stdin("secret import -f - --all-regions", &manifest).succeeded();
    create(&home, "other", &["--docker-server=r.io", "--all-regions"]).succeeded();
    let export = home.run("secret get other --reveal -o yaml -r eu-west1").succeeded();
    fake.down("eu-west1");

    let repeated = home.run_stdin("apply -f - --all-regions", &manifest);
    assert_eq!(repeated.exits(Exit::Partial).out, "us-central1: secret/db unchanged\n");
    home.run_stdin("replace -f - -r eu-west1,us-central1", &export).fails(Exit::Error, "eu-west1");
}

#[test]
fn a_pod_is_refused_for_a_near_miss_of_a_field_and_for_its_machine() {
    let home = Home::new();
    let check = |manifest: &str| home.run_stdin("create -f - --dry-run=client", manifest);
    let with = |field: &str| POD.replace("spec: {", &format!("spec: {{{field}, "));

    check(&with("imagePullSecret: []")).fails(Exit::Error, "did you mean imagePullSecrets?");
    check(&POD.replace("image: a", "image: a, imagePullSecrets: []")).fails(Exit::Error, "belongs in spec");
    check(&with("colour: red")).exits(Exit::Success).reports("it is ignored");

    // A dry run prints an empty status. Only in an export has a server chosen the machine.
    let placed =
        |status: &str| with("nodeName: m1").replace("kind: Pod", &format!("kind: Pod, status: {status}"));
    check(&with("nodeName: m1")).fails(Exit::Error, "use nodeSelector");
    check(&placed("{}")).fails(Exit::Error, "use nodeSelector");
    assert_eq!(check(&placed("{phase: Pending}")).exits(Exit::Success).err, "");

    home.run(r#"run a --image=a --overrides={"spec":{"imagePullSecret":[]}}"#)
        .fails(Exit::Usage, "did you mean imagePullSecrets?");
}

#[test]
fn overrides_must_not_cancel_the_pull_policy() {
    let run = |spec: &str| {
        let line = "run a --image=a --image-pull-policy=Always --dry-run=client";
        Home::new().run(&format!(r#"{line} --overrides={{"spec":{spec}}}"#))
    };
    let containers = |policy: &str| format!(r#"{{"containers":[{{"name":"a","image":"a"{policy}}}]}}"#);

    for policy in ["", r#","imagePullPolicy":"Never""#] {
        run(&containers(policy)).fails(Exit::Usage, "cancels --image-pull-policy");
    }
    run(&containers(r#","imagePullPolicy":"Always""#)).succeeded();
    run(r#"{"imagePullSecrets":[{"name":"a"}]}"#).succeeded();
}

#[test]
fn a_namespace_is_refused_in_a_change_of_all_namespaces() {
    let home = two_regions();
    create(&home, "db", &[]).succeeded();

    for line in [
        "secret delete --all -A -n shop",
        "-n shop delete secrets -l a!=b -A",
        "pod delete --all -A -n shop",
        "cluster history off --yes -n shop",
        "cluster set-quota acme --secrets=9 -n shop",
        "credential set-roles ci --role=admin -n shop",
    ] {
        home.run(line).fails(Exit::Usage, "--namespace (-n) cannot limit this command");
    }
    home.run("secret list -A -n shop -o name").prints("secret/db\n").reports("--namespace has no effect");
}
