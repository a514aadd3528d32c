//! Tests of the manifests of credentials and quotas.

use zeroize::Zeroizing;

use super::*;
use crate::manifest::{ManifestFile, Manifests, parse};

const CI: &str = "\
apiVersion: secrets.pi/v1
kind: Credential
metadata: {name: ci, tenant: acme}
spec:
  roles: [pull, read]
  namespaces: [test, dev]
  expires: 2030-01-01T01:00:00+01:00
  issuer: github
  claims: {repository_id: '007', ref_protected: 'true'}
";
const LIMITS: &str = "apiVersion: secrets.pi/v1\nkind: Quota\nmetadata: {name: acme}\nspec: {secrets: 50}\n";

fn declared(text: &str) -> Result<Vec<Declared>, String> {
    match parse(&ManifestFile { name: "f".to_owned(), text: Zeroizing::new(text.to_owned()) })? {
        Manifests::Access(all) => Ok(all.into_iter().map(|it| it.declared).collect()),
        Manifests::Objects(_) => panic!("expected credentials or quotas"),
    }
}

#[test]
fn a_manifest_is_written_in_one_form_and_reads_back() {
    let all = declared(&format!("{CI}---\n{LIMITS}")).unwrap();
    assert_eq!(
        all[0].value()["spec"],
        json!({"roles": ["read", "pull"], "namespaces": ["dev", "test"], "expires": "2030-01-01T00:00:00Z",
            "issuer": "github", "claims": {"repository_id": "007", "ref_protected": "true"}})
    );
    assert_eq!(all[1].value()["spec"], json!({"secrets": 50}));

    for one in all {
        assert_eq!(declared(&one.to_yaml().unwrap()).unwrap(), [one]);
    }
}

#[test]
fn no_mistake_widens_a_credential() {
    for (written, mistake, error) in [
        ("namespaces:", "namespace:", "spec.namespace: unknown field: did you mean \"namespaces\"?"),
        ("  claims:", "claims:", "claims: unknown field. The fields here are apiVersion"),
        ("[test, dev]", "[]", "spec.namespaces: is an empty list"),
        ("[test, dev]", "", "spec.namespaces: has no value"),
        ("[test, dev]", "dev", "spec.namespaces: expected a list"),
        ("[test, dev]", "['*']", "spec.namespaces: Invalid value"),
        ("[test, dev]", "['']", "spec.namespaces: "),
        ("issuer: github", "issuer: ''", "spec.issuer: "),
        ("spec:", "status: {namespaces: [dev]}\nspec:", "status.namespaces: unknown field"),
        ("spec:", "status: {regions: [a, expires: x]}\nspec:", "status.regions: expected a string"),
        ("spec:", "status: {disabled: 'true'}\nspec:", "status.disabled: expected true or false"),
        ("spec:", "status: disabled\nspec:", "status: expected an object"),
        ("tenant: acme", "tenant: acme, namespace: dev", "list them in spec.namespaces"),
        ("2030-01-01T01:00:00+01:00", "", "spec.expires: has no value"),
        ("2030-01-01T01:00:00+01:00", "90d", "spec.expires: expected a time"),
        ("2030-01-01T01", "1960-01-01T01", "spec.expires: must be between"),
        ("'007'", "007", "spec.claims[repository_id]: expected a string, found a number: put it in quotes"),
        ("'true'", "", "spec.claims[ref_protected]: expected a string, found null"),
        ("'true'", "''", "spec.claims: Invalid value"),
        ("{repository_id: '007', ref_protected: 'true'}", "{}", "spec.claims: is an empty object"),
        ("  issuer: github\n", "", "spec.issuer: Required value"),
        ("[pull, read]", "[pull, owner]", "spec.roles: unknown role"),
        ("[pull, read]", "[admin]", "spec.roles: if a credential is limited to namespaces"),
        ("  roles: [pull, read]\n", "", "spec.roles: Required value"),
        ("name: ci", "name: 'zeta:ci'", "metadata.name: Invalid value"),
        (", tenant: acme", "", "metadata.tenant: Required value"),
        ("secrets.pi/v1", "v1", "apiVersion: must be \"secrets.pi/v1\""),
    ] {
        assert!(CI.contains(written), "{written}");
        let refusal = declared(&CI.replace(written, mistake)).unwrap_err();
        assert!(refusal.starts_with("f: document 1: ") && refusal.contains(error), "{mistake}: {refusal}");
    }
}

#[test]
fn a_line_that_is_appended_to_an_export_is_not_ignored() {
    let list = format!("kind: List\nitems: [{}]\nmetadata:\n", declared(CI).unwrap()[0].value());
    for (text, field) in [
        (format!("{list}  namespaces: [dev]"), "metadata.namespaces"),
        (format!("{list}expires: x"), "expires"),
        (list.replace("items", "itmes"), "itmes"),
        (format!("{LIMITS}status:\n  pods: 0"), "status.pods"),
    ] {
        assert!(declared(&text).unwrap_err().contains(&format!("{field}: unknown field")), "{text}");
    }
}

#[test]
fn a_quota_is_a_whole_number_within_its_limit() {
    for spec in ["secrets: -1", "secrets: 1.5", "secrets: '5'", "secrets: 1000001", "pods: 10001"] {
        let refusal = declared(&LIMITS.replace("secrets: 50", spec)).unwrap_err();
        assert!(refusal.contains("expected a whole number from 0 to"), "{spec}: {refusal}");
    }
    assert!(declared(&LIMITS.replace("secrets: 50", "")).unwrap_err().contains("set secrets, pods or both"));
    assert!(declared(&LIMITS.replace("secrets: 50", "secrets: 0, pods: 10000")).is_ok());
}

#[test]
fn an_object_is_defined_once_and_not_beside_a_pod() {
    let twice = declared(&format!("{CI}---\n{LIMITS}---\n{CI}")).unwrap_err();
    assert!(twice.starts_with("f: document 1 and f: document 3 both define credential/acme:ci"), "{twice}");
    assert!(declared(&format!("{CI}---\n{}", CI.replace("acme", "zeta"))).is_ok());

    let pod = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: a, image: a}]}\n";
    let mixed = declared(&format!("{pod}---\n{LIMITS}")).unwrap_err();
    assert!(mixed.starts_with("f: document 2: credentials and quotas cannot be"), "{mixed}");
}

#[test]
fn a_secret_key_is_refused_without_being_quoted() {
    let key = format!("pisk_canary{}", "A".repeat(37));
    for text in [
        format!("kind: Credential\naccess-key: PIAKAAAAAAAAAAAAAAAAAAAA\nsecret-key: {key}\n"),
        format!("{CI}  secretKey: {key}\n"),
        format!("{CI}  {key}: x\n"),
    ] {
        assert!(!declared(&text).unwrap_err().contains("canary"));
    }
}
