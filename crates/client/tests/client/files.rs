//! Tests the rule for unknown fields in configuration and credential files.

use pi_auth::Grant;
use pi_client::settings::{Options, Side};
use pi_client::{ConfigFile, Connection, KeyFile};

const SECTIONS: [&str; 4] = ["top", "cluster", "context", "user"];

/// A configuration with additional `fields`, in YAML's flow style, in one of its [`SECTIONS`].
fn config_with(section: &str, fields: &str) -> String {
    let [top, cluster, context, user] = SECTIONS.map(|name| if name == section { fields } else { "" });
    format!(
        "{{current-context: c, clusters: [{{name: k, cluster: {{server: g, {cluster}}}}}], \
         contexts: [{{name: c, context: {{user: u, {context}}}}}], \
         users: [{{name: u, user: {{token: t, {user}}}}}], {top}}}"
    )
}

/// Reads and uses a configuration. Returns the ignored fields, or the error.
fn use_config(text: &str) -> Result<Vec<String>, String> {
    let file = ConfigFile::parse(text)?;
    file.settings(&Options::default(), &|_| None, Side::Tenant).map_err(|error| error.to_string())?;
    Ok(file.ignored().to_vec())
}

#[track_caller]
fn assert_refused(text: &str, expected: &str) {
    let message = use_config(text).expect_err(text);
    assert!(message.contains(expected) && !message.contains("canary"), "{text}: {message}");
}

/// A credential file whose last object is `connection`.
fn key_file() -> String {
    let mut file = KeyFile::generate("alice".parse().unwrap(), Grant::Operator).unwrap();
    file.connection = Some(Connection {
        server: "g:1".to_owned(),
        cluster_name: "dev".to_owned(),
        certificate_authority_data: Some("pem".to_owned()),
        region: Some("eu".to_owned()),
    });
    file.to_yaml().unwrap().to_string()
}

/// Asserts that a typo in any field name of `text` is refused. Returns the number of fields.
fn misspell_each_field(text: &str) -> usize {
    let names = text.lines().filter_map(|line| Some(line.split_once(':')?.0.trim_start_matches([' ', '-'])));
    let names: Vec<&str> = names.collect();

    for name in &names {
        for (at, _) in text.match_indices(&format!("{name}:")) {
            let misspelt = format!("{}{}", &text[..at + 1], &text[at + 2..]);
            assert!(
                ConfigFile::parse(&misspelt).and_then(|file| file.check_all_supported()).is_err(),
                "{misspelt}"
            );
        }
    }
    names.len()
}

#[test]
fn harmless_fields_are_ignored_in_every_section() {
    for section in SECTIONS {
        let ignored = use_config(&config_with(section, "comment: a, created-at: 1, requires: []")).unwrap();
        assert_eq!(ignored.len(), 2, "{section}: {ignored:?}");
    }

    let ignored = use_config(&format!("{}  weight: 1\ncomment: a\n", key_file())).unwrap();
    assert_eq!(ignored, ["\"comment\" at the top level", "\"weight\" in \"connection\""]);
}

#[test]
fn a_field_that_may_restrict_access_is_refused_in_every_section() {
    let names = [
        "namespaces",
        "namespace-from-token",
        "scope",
        "scpoe",
        "expires",
        "expires-at",
        "expiry",
        "issuer",
        "claims",
        "token-file",
        "read-only",
        "readonly",
        "disabled",
        "revoked",
        "enabled",
        "ip-whitelist",
        "not-after",
        "valid-until",
        "restrict-to",
        "allowed-images",
        "tls-server-name",
        "client-certificate-data",
    ];

    for name in names {
        let expected = format!("field {name:?}");
        for section in SECTIONS {
            assert_refused(&config_with(section, &format!("{name}: canary")), &expected);
        }
        assert_refused(&format!("{}  {name}: canary\n", key_file()), &expected);

        // A credential file has these fields, and refuses this value.
        let is_known = ["namespaces", "namespace-from-token", "expires", "issuer", "claims"].contains(&name);
        assert_refused(&format!("{}{name}: canary\n", key_file()), if is_known { "" } else { &expected });
    }
}

#[test]
fn requires_makes_any_field_binding() {
    for section in SECTIONS {
        assert_refused(&config_with(section, "requires: [hours], hours: canary"), "the field \"hours\"");
        assert_refused(&config_with(section, "requires: [canary]"), "a field in the list \"requires\"");
        assert_refused(&config_with(section, "requires: canary"), "must be a list");
        assert_refused(&config_with(section, "require: [hours], hours: 1"), "did you mean \"requires\"?");
    }

    assert_refused(&format!("{}requires: [hours]\nhours: canary\n", key_file()), "the field \"hours\"");
    assert_eq!(use_config(&config_with("context", "requires: [namespace], namespace: a")), Ok(Vec::new()));
}

#[test]
fn misspelt_and_misplaced_fields_are_refused_with_a_correction() {
    for (section, field, expected) in [
        ("cluster", "certificate-autority", "did you mean \"certificate-authority\"?"),
        ("cluster", "certificateAuthority", "did you mean \"certificate-authority\"?"),
        ("context", "namespce", "\"namespce\" in context \"c\": did you mean \"namespace\"?"),
        ("context", "Region", "did you mean \"region\"?"),
        ("context", "ns", "\"ns\" in context \"c\": the field name is too short"),
        ("user", "namespace", "it belongs in a context"),
        ("top", "server", "it belongs in a cluster"),
        ("user", "pisk_canary", "lower-case letters and hyphens"),
    ] {
        assert_refused(&config_with(section, &format!("{field}: canary")), expected);
    }

    assert_refused("contexts:\n- name: c\n  context: {}\n  region: canary\n", "line 4");
}

#[test]
fn a_typo_in_any_known_field_is_refused() {
    let text = "operator-context: a
clusters: [{name: a, cluster: {certificate-authority: a, certificate-authority-data: a, cluster-name: a,
  insecure-plaintext: true, proxy-url: a, server: a}}]
contexts: [{name: a, context: {cluster: a, login-secret: a, namespace: a, pull-secrets: a, region: a, user: a}}]
users: [{name: a, user: {access-key: a, secret-key: a, insecure-operator: a, insecure-tenant: a, region: a,
  token: a, audience: a}}]";
    let config = ConfigFile::parse(text).unwrap().config;

    assert_eq!(misspell_each_field(&config.to_yaml().unwrap()), 32);
    assert_eq!(misspell_each_field(&key_file()), 10);
}

#[test]
fn known_fields_keep_text_that_looks_like_another_type() {
    let config =
        ConfigFile::parse(&config_with("context", "namespace: no, region: 0400, note: a")).unwrap().config;

    let context = config.context("c").unwrap();
    assert_eq!((context.namespace.as_deref(), context.region.as_deref()), (Some("no"), Some("0400")));
    assert_eq!(ConfigFile::parse(&config.to_yaml().unwrap()).unwrap().config, config);
}

#[test]
fn debug_shows_no_value_of_an_unknown_field() {
    let config = ConfigFile::parse(&config_with("user", "password: canary")).unwrap();
    assert!(!format!("{config:?}").contains("canary"));
}

#[test]
fn only_the_check_of_all_entries_refuses_an_unsupported_entry_that_no_context_uses() {
    let text = "users: [{name: unused, user: {scope: a}}]";

    assert_eq!(use_config(text), Ok(Vec::new()));
    assert!(
        ConfigFile::parse(text)
            .unwrap()
            .check_all_supported()
            .unwrap_err()
            .contains("\"scope\" in user \"unused\"")
    );
}

#[test]
fn entries_of_the_same_name_keep_their_own_unknown_fields() {
    let text = "contexts: [{name: a, context: {note: other}}]
users: [{name: a, user: {scope: first}}, {name: a, user: {note: second}}]";

    let written = ConfigFile::parse(text).unwrap().config.to_yaml().unwrap();
    let users = "users:\n- name: a\n  user:\n    scope: first\n- name: a\n  user:\n    note: second\n";
    assert!(written.ends_with(users), "{}", *written);
}

#[test]
fn a_boolean_may_be_quoted_as_templates_write_it() {
    let config = ConfigFile::parse(&config_with("cluster", r#"insecure-plaintext: "true""#)).unwrap().config;
    assert!(config.cluster("k").unwrap().insecure_plaintext);

    let quoted = key_file().replace("operator: true", "operator: 'true'");
    assert!(quoted.contains("'true'"));
    assert_eq!(KeyFile::parse(&quoted).unwrap().grant, Grant::Operator);
}

#[test]
fn an_unknown_field_keeps_every_digit_of_a_long_number() {
    for number in ["123456789012345678901234", "-123456789012345678901234"] {
        let file = ConfigFile::parse(&config_with("context", &format!("serial: {number}"))).unwrap();
        assert!(file.config.to_yaml().unwrap().contains(number));
    }
}
