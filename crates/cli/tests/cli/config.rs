//! `pi config`, and the errors for missing settings. `config_writes` tests how the file is saved.

use std::os::unix::fs::PermissionsExt;

use pi_test_support::Exit;
use pi_test_support::certificates::Authority;

use crate::home::Home;

/// Test 1 of RFC 8032, section 7.1.
const SECRET_KEY: &str = "pisk_nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A";
const ACCESS_KEY: &str = "PIAKAAAAAAAAAAAAAAAAAAAA";

#[test]
fn missing_settings_are_reported_with_the_command_to_set_them() {
    let home = Home::new();
    let ran = home.pi(&["get", "secrets"]);
    ran.fails(Exit::Error, "error: not configured: server, credential, region. If you have a credential file, run `pi config import FILE`");
    for command in ["pi config set-cluster", "pi config set-credentials", "pi config set-context"] {
        assert!(ran.err.contains(command), "{command}: {}", ran.err);
    }
    let home = Home::new().var("PI_TOKEN", "insecure:acme").var("PI_REGION", "a");
    home.pi(&["get", "secrets"]).fails(Exit::Error, "error: no server is configured. Use --server");
    let no_region = Home::new().var("PI_TOKEN", "insecure:acme").var("PI_SERVER", "127.0.0.1:1");
    no_region.pi(&["get", "secrets"]).fails(Exit::Usage, "error: no region specified. Use -r REGION");
    home.pi(&["get", "secrets", "-s", "127.0.0.1:1"])
        .fails(Exit::Error, "error: no CA certificate is set, so the gateway cannot be verified");
    home.pi(&["get", "secrets", "-s", "http://127.0.0.1:1", "--certificate-authority=/nowhere.crt"])
        .fails(Exit::Error, "http:// is not encrypted");
    home.pi(&["get", "secrets", "-s", "127.0.0.1:1", "--certificate-authority=/nowhere.crt"])
        .fails(Exit::Error, "/nowhere.crt: cannot read");
    home.pi(&["get", "secrets", "-s", "192.0.2.1:1", "--insecure-plaintext"])
        .fails(Exit::Error, "plaintext is allowed only to 127.0.0.1");
    let local = ["get", "secrets", "-s", "127.0.0.1:1", "--insecure-plaintext"];
    home.pi(&local).fails(Exit::Error, "error: cannot connect to 127.0.0.1:1: connection refused");
}

#[test]
fn the_configuration_is_kept_private_and_shown_without_keys() {
    let home = Home::new();
    let set = ["config", "set-credentials", "acme", "--access-key", ACCESS_KEY, "--secret-key-stdin"];
    home.pi_stdin(&set, &format!("{SECRET_KEY}\n")).prints("User \"acme\" set.\n");
    home.pi(&["config", "set-credentials", "acme", "--region=us-central1"]).prints("User \"acme\" set.\n");
    home.pi(&["config", "set-credentials", "claims", "--insecure-tenant=shown"])
        .prints("User \"claims\" set.\n");
    home.pi(&["config", "set-cluster", "dev", "-s", "127.0.0.1:7400"]).prints("Cluster \"dev\" set.\n");
    std::fs::copy(Authority::of("own").ca.certificate_path(), home.path("ca.crt")).unwrap();
    home.pi(&["config", "set-cluster", "dev", "--certificate-authority=ca.crt", "--cluster-name=own"])
        .prints("Cluster \"dev\" set.\n");
    home.pi(&["config", "set-context", "tenant", "--cluster=dev", "--user=acme"])
        .prints("Context \"tenant\" created.\n");
    home.pi(&["config", "set-context", "tenant", "-n", "prod"]).prints("Context \"tenant\" modified.\n");
    home.pi(&["config", "use-context", "tenant"]).prints("Switched to context \"tenant\".\n");
    home.pi(&["config", "use-context", "x"])
        .fails(Exit::Error, "error: no context exists with the name: \"x\". To list");
    home.pi(&["config", "set-context", "ops", "--cluster=dev", "-r", "us-central1"])
        .prints("Context \"ops\" created.\n");
    home.pi(&["config", "use-context", "ops", "--operator"])
        .prints("Operator commands now use context \"ops\".\n");
    home.pi(&["config", "current-context"]).prints("tenant\n");
    home.pi(&["config", "get-contexts"]).prints(
        "CURRENT   OPERATOR   NAME     CLUSTER   USER   REGION        NAMESPACE\n          \
         *          ops      dev              us-central1\n\
         *                    tenant   dev       acme                 prod\n",
    );
    home.pi(&["config", "get-contexts", "-o", "name"]).prints("ops\ntenant\n");

    let path = home.path(".pi/config");
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let view = home.pi(&["config", "view"]);
    let ca = home.path("ca.crt").canonicalize().unwrap();
    view.prints(&format!(
        "apiVersion: v1\nclusters:\n- name: dev\n  cluster:\n    certificate-authority: {}\n    cluster-name: own\n    \
         server: 127.0.0.1:7400\ncontexts:\n- name: tenant\n  context:\n    cluster: dev\n    namespace: prod\n    user: acme\n\
         - name: ops\n  context:\n    cluster: dev\n    region: us-central1\n    user: \"\"\ncurrent-context: tenant\nkind: Config\n\
         operator-context: ops\nusers:\n- name: acme\n  user:\n    access-key: {ACCESS_KEY}\n    secret-key: REDACTED\n    \
         region: us-central1\n- name: claims\n  user:\n    insecure-tenant: shown\n",
        ca.display()
    ));
    let raw = home.pi(&["config", "view", "--raw", "-o", "json"]);
    for secret in [ACCESS_KEY, SECRET_KEY] {
        assert!(raw.out.contains(secret), "{}", raw.out);
    }
    home.pi(&["config", "set-credentials", "acme", "--token=other"]).prints("User \"acme\" set.\n");
    let raw = home.pi(&["config", "view", "--raw"]);
    assert!(
        raw.out.contains("token: other") && !raw.out.contains("pisk_"),
        "a token replaces the keys: {}",
        raw.out
    );
    home.pi(&["config", "delete-credentials", "acme"])
        .prints(&format!("deleted user acme from {}\n", path.display()));
    home.pi(&["config", "delete-credentials", "acme"])
        .fails(Exit::Error, "error: cannot delete user acme, not in ");
    let deleted = home.pi(&["config", "delete-context", "tenant"]);
    deleted.prints(&format!("deleted context tenant from {}\n", path.display()));
    deleted.reports("this removed your active context");
    home.pi(&["config", "delete-context", "tenant"])
        .fails(Exit::Error, "error: cannot delete context tenant, not in ");
}

#[test]
fn a_file_without_a_certificate_does_not_replace_the_configured_ca() {
    let home = Home::new();
    let trust =
        |file| home.pi(&["config", "set-cluster", "dev", "-s", "a:1", "--certificate-authority", file]);
    std::fs::copy(Authority::of("own").ca.certificate_path(), home.path("ca.crt")).unwrap();
    trust("ca.crt").prints("Cluster \"dev\" set.\n");
    let before = home.pi(&["config", "view"]).out;

    home.file("other.crt", "no certificate", 0o644);
    trust("other.crt").fails(Exit::Error, "other.crt: contains no valid PEM block of type CERTIFICATE");
    home.pi(&["config", "view"]).prints(&before);
}

#[test]
fn a_secret_key_can_come_from_stdin_and_is_never_quoted() {
    let home = Home::new();
    let set = |more: &[&str], stdin: &str| {
        let args = ["config", "set-credentials", "a", "--access-key", ACCESS_KEY];
        home.pi_stdin(&args.iter().chain(more).copied().collect::<Vec<_>>(), stdin)
    };
    let argv = set(&["--secret-key", SECRET_KEY], "");
    argv.prints("User \"a\" set.\n");
    assert_eq!(argv.err.matches("Warning: ").count(), 1, "{}", argv.err);
    assert!(argv.err.contains("--secret-key-stdin") && !argv.err.contains("pisk_"), "{}", argv.err);
    assert_eq!(set(&["--secret-key-stdin"], SECRET_KEY).err, "");
    set(&[], "").fails(Exit::Usage, "--secret-key-stdin");
    set(&["--secret-key-stdin", "--token=t"], SECRET_KEY).fails(Exit::Usage, "specify only one of");
    let wrong = set(&["--secret-key-stdin"], "pisk_canary");
    wrong.fails(Exit::Error, "invalid secret key: a secret key must be pisk_ followed by 43 characters");
    assert!(!wrong.err.contains("canary"), "{}", wrong.err);
    home.pi(&["config", "set-credentials", "a", "--access-key=PIAKX", "--secret-key-stdin"])
        .fails(Exit::Error, "an access key must be PIAK followed by 20");
    home.pi(&["config", "set-credentials", "a", "--secret-key-stdin"])
        .fails(Exit::Usage, "a secret key requires --access-key KEY");
    home.pi(&["config", "set-credentials", "a"]).fails(Exit::Usage, "nothing to set");
}

#[test]
fn a_configuration_that_others_can_read_is_refused() {
    let home = Home::new();
    let path = home.file("elsewhere", "kind: Config\n", 0o640);
    let home = home.var("PI_CONFIG", path.to_str().unwrap());
    home.pi(&["config", "view"]).fails(Exit::Error, "(mode 0640, expected 0600). Run `chmod 600 ");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    home.pi(&["config", "view"]).succeeded();
    std::fs::write(&path, "users:\n- name: a\n  user:\n    tokn: canary\n").unwrap();
    let ran = home.pi(&["config", "view"]);
    ran.fails(Exit::Error, "line 4");
    assert!(!ran.err.contains("canary"), "{}", ran.err);
}

#[test]
fn an_import_names_its_cluster_entry_and_set_cluster_warns_if_another_one_is_in_use() {
    let home = Home::new();
    let import = |name: &str, server: &str| {
        let text = format!(
            "kind: Config\nclusters: [{{name: pi, cluster: {{server: '{server}'}}}}]\n\
             users: [{{name: {name}, user: {{token: {name}}}}}]\n\
             contexts: [{{name: {name}, context: {{user: {name}}}}}]\ncurrent-context: {name}\n"
        );
        home.file("new.yaml", &text, 0o600);
        home.pi(&["config", "import", "new.yaml"]).err
    };
    assert_eq!(import("old", "a:1"), "note: created the cluster entry \"pi\" for a:1\n");
    assert_eq!(import("new", "a:1,b:1"), "note: created the cluster entry \"pi-2\" for a:1,b:1\n");
    assert_eq!(import("third", "a:1"), "");

    let warnings = |entry| home.pi(&["config", "set-cluster", entry, "--server=c:1"]).err;
    assert_eq!(warnings("pi"), "");
    home.pi(&["config", "use-context", "new"]);
    assert!(warnings("pi").contains(r#"the current context "new" uses the cluster entry "pi-2""#));
    assert_eq!(warnings("pi-2"), "");

    home.pi(&["config", "use-context", "old", "--operator"]);
    assert!(warnings("pi-2").contains(r#"the operator context "old" uses the cluster entry "pi""#));
    home.pi(&["config", "use-context", "new", "--operator"]);
    assert_eq!(warnings("pi").lines().count(), 1);
}

#[test]
fn a_configuration_without_a_current_context_gets_the_command_that_chooses_one() {
    let home = Home::new();
    let config = "current-context:\nclusters: [{name: c, cluster: {server: '127.0.0.1:1'}}]\n\
                  users: [{name: u, user: {token: 'insecure:acme'}}, {name: empty, user: {}}]\n\
                  contexts: [{name: a, context: {user: u, region: eu}}]\n";
    home.file(".pi/config", config, 0o600);
    let list = "secret list --insecure-plaintext";
    home.run(list).fails(Exit::Error, "run `pi config use-context NAME`");

    // A chosen user needs no context.
    home.run(&format!("{list} --user u -r eu")).fails(Exit::Error, "cannot connect to 127.0.0.1:1");
    home.run(&format!("{list} --user empty -r eu")).fails(Exit::Error, "no credential is configured");

    home.run("config use-context a").succeeded();
    home.run(list).fails(Exit::Error, "cannot connect to 127.0.0.1:1");
}

#[test]
fn a_configuration_may_have_empty_values_empty_documents_and_many_aliases() {
    let home = Home::new();
    let view = |text: &str| {
        home.file(".pi/config", text, 0o600);
        home.run("config get-contexts -o name")
    };

    let empty = "current-context:\noperator-context:\nusers:\n- name: u\n  user:\nclusters:\n- name: c\n  \
                 cluster: {server: , insecure-plaintext: }\ncontexts:\n- name: a\n  context: {cluster: , user: }\n";
    view(empty).prints("a\n");
    view(&format!("---\n---\n{empty}---\n# The end.\n")).prints("a\n");
    view(&format!("{empty}---\n{empty}")).fails(Exit::Error, "the file must have only one YAML document");
    view(&format!("{empty}users:\n")).fails(Exit::Error, "a field is given twice");

    let aliases = String::from_iter((0..120).map(|number| format!("- {{name: n{number}, context: *a}}\n")));
    let shared = view(&format!("contexts:\n- {{name: a, context: &a {{user: u}}}}\n{aliases}"));
    assert_eq!(shared.succeeded().lines().count(), 121);
}
