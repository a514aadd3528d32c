//! Tests of configuration and credential files that a later version of `pi` wrote.

use pi_test_support::Exit;

use crate::fake::Fake;
use crate::home::Home;

/// A configuration with a harmless field in each section, and a user that needs a later version.
fn later_home(fake: &Fake) -> Home {
    let config = format!(
        "kind: Config
current-context: here
color: canary-1
clusters:
- name: dev
  cluster: {{server: '{}', insecure-plaintext: true, hints: {{a: [canary-2, 7, 'on', null]}}}}
contexts:
- name: here
  context: {{user: acme, region: eu-west1, note: canary-3}}
- name: scoped
  context: {{user: ci, region: eu-west1}}
users:
- name: acme
  user: {{insecure-tenant: acme, created: canary-4}}
- name: ci
  user: {{insecure-tenant: acme, requires: [hours], hours: canary-5}}
",
        fake.address
    );

    let home = Home::new();
    home.file(".pi/config", &config, 0o600);
    home
}

#[test]
fn harmless_fields_of_a_later_version_get_one_warning_without_values() {
    let fake = Fake::start(&["eu-west1"], &[]);
    let home = later_home(&fake);

    let ran = home.pi(&["get", "secrets", "-o=name"]);
    let fields = "does not know: \"color\" at the top level, \"hints\" in cluster \"dev\", \"note\" in context \
                  \"here\", \"created\" in user \"acme\"\n";
    assert_eq!(ran.prints("").err.matches(fields).count(), 1, "{ran:?}");

    let view = home.pi(&["config", "view"]);
    assert!(view.out.contains("note: REDACTED"), "{view:?}");
    assert!(!format!("{ran:?} {view:?}").contains("canary"), "{ran:?} {view:?}");
}

#[test]
fn an_entry_that_needs_a_later_version_is_neither_used_nor_imported() {
    let fake = Fake::start(&["eu-west1"], &[]);
    let home = later_home(&fake);
    let refusal = "does not support the field \"hours\" in user \"ci\"";

    home.pi(&["get", "secrets", "--context=scoped"]).fails(Exit::Error, refusal);
    home.pi(&["get", "secrets", "--user=ci"]).fails(Exit::Error, refusal);

    let other = Home::new();
    other.pi(&["config", "import", home.path(".pi/config").to_str().unwrap()]).fails(Exit::Error, refusal);
    assert!(!other.path(".pi/config").exists());
}

#[test]
fn commands_that_rewrite_the_configuration_keep_unknown_fields() {
    let fake = Fake::start(&["eu-west1"], &[]);
    let home = later_home(&fake);
    home.file("other", "contexts: [{name: new, context: {region: a, note: imported}}]", 0o600);

    for command in [
        "config set-cluster dev --server=127.0.0.1:1",
        "config set-context here -n prod",
        "config set-credentials ci --token=t",
        "credential create a --operator --offline --set-credentials=acme",
        "config use-context scoped",
        "config import other",
    ] {
        let ran = home.run(command);
        assert_eq!(
            (ran.code, ran.err.matches(".pi/config: ignoring").count()),
            (Exit::Success, 1),
            "{command}: {ran:?}"
        );
    }

    let raw = home.pi(&["config", "view", "--raw", "-o=json"]);
    let config = raw.json();
    for (pointer, expected) in [
        ("/color", r#""canary-1""#),
        ("/clusters/0/cluster/hints", r#"{"a":["canary-2",7,"on",null]}"#),
        ("/contexts/0/context/note", r#""canary-3""#),
        ("/contexts/2/context/note", r#""imported""#),
        ("/users/0/user/created", r#""canary-4""#),
        ("/users/1/user/hours", r#""canary-5""#),
        ("/users/1/user/requires", r#"["hours"]"#),
    ] {
        assert_eq!(config.pointer(pointer).map(ToString::to_string).as_deref(), Some(expected), "{pointer}");
    }
}

#[test]
fn every_command_that_reads_a_credential_file_applies_the_rule() {
    let home = Home::new();
    home.pi(&["credential", "create", "a", "--tenant=acme", "--role=read", "--offline", "--output=a.yaml"]);
    let keys = home.read("a.yaml");
    let file = format!("{keys}connection: {{server: '127.0.0.1:1', cluster-name: dev}}\n");
    home.file("harmless", &format!("{file}note: canary\n"), 0o600);
    home.file("scoped", &format!("{file}allowed-hours: [canary]\n"), 0o600);

    let refusal = "does not support the field \"allowed-hours\" at the top level";
    home.pi(&["credential", "create", "--resume=scoped"]).fails(Exit::Error, refusal);

    for command in ["config view --config", "config import", "config set-credentials b --from-file"] {
        let run = |file| home.pi(&command.split(' ').chain([file]).collect::<Vec<_>>());
        let accepted = run("harmless");
        accepted.exits(Exit::Success).reports("\"note\" at the top level");
        assert!(!run("scoped").fails(Exit::Error, refusal).err.contains("canary"));
    }

    // An import drops unknown fields.
    assert!(!home.read(".pi/config").contains("note"));
}

#[test]
fn unknown_fields_follow_a_renamed_import_and_go_with_a_deleted_entry() {
    let home = Home::new();
    let file = |text: &str| {
        format!(
            "clusters: [{{name: a, cluster: {{server: {text}, note: {text}}}}}]
contexts: [{{name: a, context: {{user: a, note: {text}}}}}]
users: [{{name: a, user: {{token: {text}, note: {text}}}}}]"
        )
    };
    let pi = |command: &str| {
        let ran = home.run(command);
        assert_eq!(ran.code, Exit::Success, "{command}: {ran:?}");
        ran.out
    };
    let notes = |kind: &str| {
        let config: serde_json::Value = serde_json::from_str(&pi("config view --raw -o=json")).unwrap();
        let entries = config[format!("{kind}s")].as_array().unwrap().iter();
        entries.map(|entry| format!("{}={}", entry["name"], entry[kind]["note"])).collect::<Vec<_>>()
    };
    home.file(".pi/config", &file("mine"), 0o600);
    home.file("other", &file("theirs"), 0o600);
    home.file("edited", &file("theirs").replace("note: theirs", "note: edited"), 0o600);

    pi("config import other");
    pi("config import edited");
    for kind in ["cluster", "context", "user"] {
        assert_eq!(notes(kind), [r#""a"="mine""#, r#""a-2"="theirs""#], "{kind}");
    }

    pi("config delete-credentials a");
    pi("config set-credentials a --token=t");
    assert_eq!(notes("user"), [r#""a-2"="theirs""#, r#""a"=null"#]);
}
