//! Builds the public configuration structs as a program written against 0.2.0 may: with literals
//! that list every field. If this file stops compiling, so does that program. Do not add a field or
//! `..Default::default()` here; put new data into a type with private fields, like `ConfigFile`.

use pi_client::config::{Cluster, Config, Context, NamedCluster, NamedContext, NamedUser, User};
use pi_client::settings::Options;
use pi_client::{ConfigFile, Connection, Hidden};

const _: Connection = Connection {
    server: String::new(),
    cluster_name: String::new(),
    certificate_authority_data: None,
    region: None,
};

const _: Options = Options {
    access_key: None,
    secret_key: None,
    region: Vec::new(),
    all_regions: false,
    server: None,
    cluster_name: None,
    certificate_authority: None,
    insecure_plaintext: false,
    user: None,
    namespace: None,
    context: None,
    pull_secrets: None,
    request_timeout: None,
    request_id: None,
};

fn full_config() -> Config {
    let cluster = Cluster {
        certificate_authority: Some("ca.pem".into()),
        certificate_authority_data: Some("cGVt".into()),
        cluster_name: Some("pi".into()),
        insecure_plaintext: true,
        server: "g:1".into(),
    };
    let context = Context {
        cluster: "dev".into(),
        login_secret: Some("login".into()),
        namespace: Some("prod".into()),
        pull_secrets: Some("regcred".into()),
        region: Some("eu".into()),
        user: "alice".into(),
    };
    let user = User {
        access_key: Some(Hidden::new("access")),
        secret_key: Some(Hidden::new("secret")),
        insecure_operator: Some("root".into()),
        insecure_tenant: Some("acme".into()),
        region: Some("us".into()),
        token: Some(Hidden::new("token")),
    };

    Config {
        api_version: "v1".into(),
        clusters: vec![NamedCluster { name: "dev".into(), cluster }],
        contexts: vec![NamedContext { name: "work".into(), context }],
        current_context: "work".into(),
        kind: "Config".into(),
        operator_context: "admin".into(),
        preferences: serde::de::IgnoredAny,
        users: vec![NamedUser { name: "alice".into(), user }],
    }
}

#[test]
fn every_reader_and_writer_keeps_every_field_of_a_configuration() {
    for config in [full_config(), Config::default()] {
        let text = config.to_yaml().unwrap();

        assert_eq!(Config::parse(&text).unwrap(), config);
        assert_eq!(serde_saphyr::from_str::<Config>(&text).unwrap(), config);
        assert_eq!(ConfigFile::parse(&text).unwrap().to_yaml().unwrap(), text);
    }
}

/// `cargo xtask compat` misses the loss of an alias that the previous release lacks.
#[test]
#[expect(deprecated, reason = "programs written against 0.6.0 use this name")]
fn a_program_builds_a_payload_with_the_former_name_of_login() {
    use pi_types::docker_config::{Credential, Login, write};

    let login: Login = Credential {
        server: "r.io".to_owned(),
        username: "bob".to_owned(),
        password: "pw".to_owned().into(),
        email: None,
    };

    let expected = br#"{"auths":{"r.io":{"username":"bob","password":"pw","auth":"Ym9iOnB3"}}}"#;
    assert_eq!(*write(&login), expected);
    assert_eq!(*Credential::write_all(&[login]), expected);
}
