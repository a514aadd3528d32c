//! An empty option or variable, as from an unset shell variable, chooses the target of no change.

use pi_test_support::Exit;

use crate::home::{Home, create, numbered_manifests, two_regions};

const LOGIN: &str = "--docker-server=r.io --docker-username=bob --docker-password=pw";
const DELETED: &str = "secret \"db\" deleted\n";

/// A tenant with the secret `db`, and with a manifest that names no namespace.
fn home() -> Home {
    let home = two_regions();
    create(&home, "db", &[]).succeeded();
    home.file("s1.yaml", &numbered_manifests([1]), 0o600);
    home
}

#[test]
fn an_empty_option_refuses_every_change() {
    let home = home();
    let stored = || home.run("secret list -A --all-regions --reveal -o json").succeeded();
    let before = stored();

    for line in [
        &format!("secret create new {LOGIN}"),
        &format!("secret update db {LOGIN}"),
        &format!("secret rotate db {LOGIN}"),
        "secret delete --all",
        "secret delete db --purge",
        "secret delete db --dry-run=server",
        "secret rollback db",
        "secret import -f s1.yaml",
        "label secrets db a=b",
        "pod create a --image=b",
        "run a --image=b",
        "create -f s1.yaml",
        "apply -f s1.yaml",
        "replace --force -f s1.yaml",
        "delete -f s1.yaml",
    ] {
        for option in ["--namespace", "--context", "--user", "--server"] {
            home.run(&format!("{line} {option}=")).fails(Exit::Usage, &format!("{option} is empty"));
        }
    }
    for line in ["machine delete a", "cluster drain 1", "credential enable ci"] {
        home.run(&format!("{line} --context=")).fails(Exit::Usage, "--context is empty");
    }
    assert_eq!(stored(), before);
}

#[test]
fn an_empty_variable_refuses_a_change_unless_an_option_overrides_it() {
    for (variable, option) in [
        ("PI_NAMESPACE", "--namespace=default"),
        ("PI_REGION", "--region=us-central1"),
        ("PI_CONTEXT", "--context=c"),
        ("PI_USER", "--user=u"),
        ("PI_CONFIG", "--config=.pi/config"),
    ] {
        let home = home();
        home.run("config set-credentials u --token=insecure:acme").succeeded();
        home.run("config set-context c --user=u --region=us-central1").succeeded();
        home.run("config use-context c").succeeded();
        let home = home.var(variable, "");

        home.run("secret delete db").fails(Exit::Usage, &format!("{variable} is empty"));
        home.run("secret list -o name").prints("secret/db\n");
        home.run(&format!("secret delete db {option}")).prints(DELETED);
    }
}

#[test]
fn an_empty_configuration_path_edits_no_file() {
    let home = Home::new().var("PI_CONFIG", "");
    home.run("config set-context c").fails(Exit::Usage, "PI_CONFIG is empty");
    assert!(!home.path(".pi").exists());
    home.run("config view").succeeded();
}

#[test]
fn an_empty_value_that_chooses_nothing_passes() {
    let home = home().var("PI_NAMESPACE", "");
    let placed = numbered_manifests([2]).replace("name: s2", "name: s2, namespace: shop");

    home.run_stdin("apply -f s1.yaml -f -", &placed).fails(Exit::Usage, "PI_NAMESPACE is empty");
    assert_eq!(home.run_stdin("apply --namespace= -f -", &placed).prints("secret/s2 created\n").err, "");
    home.run_stdin("delete -f -", &placed).prints("secret \"s2\" deleted\n");

    home.run("apply -f s1.yaml --context= --dry-run=client").succeeded();
    home.run("config set-context c --namespace=").succeeded();
    home.run("secret delete --all -A").prints("secret \"db\" deleted in namespace default\n");
}

#[test]
fn an_empty_option_does_not_stop_a_revocation() {
    let ran = home().run("credential disable ci --context=");
    assert_ne!(ran.code, Exit::Usage, "{ran:?}");
    ran.reports("Warning: --context is empty, so this command uses the default context");
}
