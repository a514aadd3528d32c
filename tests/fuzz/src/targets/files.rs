//! Fuzz targets for files: payloads, manifests, configuration, audit trails and backups.

use std::path::Path;

use pi_audit::chain::Link;
use pi_audit::{Anchor, Event, Head, Resource};
use pi_cli::manifest::Manifests;
use pi_cli::manifest::access::Declared;
use pi_node::config::Identity;
use pi_node::parsers::backup::{Backup, Confirmation, Origin, write};
use pi_raft::GroupId;
use pi_raft::store::Store as _;
use pi_storage::memory::MemoryStore;
use pi_types::Payload;
use pi_types::docker_config::{Keyring, Summary, check};

use crate::target::{Outcome, Refused, Target};

pub(super) const TARGETS: [Target; 9] = [
    Target { name: "docker_config", run: docker_config, words: JSON, seeds: docker_configs },
    Target { name: "manifest", run: manifest, words: YAML, seeds: Vec::new },
    Target { name: "access_manifest", run: manifest, words: ACCESS, seeds: access_manifests },
    Target { name: "region_config", run: region_config, words: TOML, seeds: || vec![REGION_CONFIG.to_vec()] },
    Target {
        name: "gateway_config",
        run: gateway_config,
        words: TOML,
        seeds: || vec![GATEWAY_CONFIG.to_vec()],
    },
    Target { name: "cli_config", run: cli_config, words: YAML, seeds: Vec::new },
    Target { name: "audit_line", run: audit_line, words: AUDIT, seeds: audit_lines },
    Target { name: "audit_anchor", run: audit_anchor, words: AUDIT, seeds: anchors },
    Target { name: "backup", run: backup, words: &[b"pibackup"], seeds: backups },
];

const REGION_CONFIG: &[u8] = include_bytes!("../../../../deploy/config/pi-region.toml");
const GATEWAY_CONFIG: &[u8] = include_bytes!("../../../../deploy/config/pi-gateway.toml");

const JSON: &[&[u8]] = &[
    b"{\"auths\":{",
    b"\"auth\":",
    b"\"username\":",
    b"\"password\":",
    b"\"email\":",
    b"\"identitytoken\":",
    b"\"registrytoken\":",
    b"\"https://index.docker.io/v1/\":",
    b"\"*.example.com:5000/a\":{",
    b"null",
    b"\\u0000",
    b"\\ud800",
    b"YTpi",
    b"[[[[[[[[",
    b"1e999",
];
const YAML: &[&[u8]] = &[
    b"apiVersion: v1\n",
    b"kind: Secret\n",
    b"kind: List\nitems:\n- ",
    b"metadata:\n  name: ",
    b"type: kubernetes.io/dockerconfigjson\n",
    b"data:\n  .dockerconfigjson: ",
    b"stringData:\n",
    b"---\n",
    b"&a ",
    b"*a",
    b"!!binary ",
    b"|2-\n",
    b"<<: *a\n",
    b"\xef\xbb\xbf",
    b"clusters:\n- name: a\n  cluster:\n    server: ",
    b"users:\n- name: a\n  user:\n    ",
];
const ACCESS: &[&[u8]] = &[
    b"---\n",
    b"status: {disabled: true}\n",
    b"admin, ",
    b"null",
    b"[]",
    b"<<",
    b"on",
    b"007",
    b"0x1f",
    b"1e3",
    b"1_000",
    b" #",
    b": ",
    b"\\u2028",
    b"\\ufeff",
];
const TOML: &[&[u8]] = &[
    b"[limits]\n",
    b"[raft]\n",
    b"[audit]\n",
    b"[tls]\n",
    b"[[regions]]\n",
    b"node_id = ",
    b"listen = \"127.0.0.1:1\"\n",
    b"data_dir = \"/a\"\n",
    b"names = \"hashed\"\n",
    b"keep_bytes = ",
    b"segment_bytes = ",
    b"inf",
    b"\"\"\"",
    b"1979-05-27T07:32:00Z",
];
const AUDIT: &[&[u8]] =
    &[b"{\"seq\":", b",\"prev\":\"", b"\",\"hash\":\"", b"\"}", b"\"node\":", b"\"time_ms\":", b"00000000"];

/// A valid backup as a seed, since random input cannot pass the checksums.
fn backups() -> Vec<Vec<u8>> {
    let identity = Identity {
        cluster: "pi".parse().expect("a name"),
        region: "eu".parse().expect("a name"),
        node_id: 1,
    };
    let group = GroupId::from_bytes([9; 16]);
    let origin = Origin { identity: &identity, group, time_ms: 5, confirmation: Confirmation::Unconfirmed };
    let mut bytes = Vec::new();
    let view = MemoryStore::new().freeze().expect("a store in memory");
    write(&*view, &origin, &mut bytes).expect("a buffer takes everything");
    vec![bytes]
}

fn backup(input: &[u8]) -> Outcome {
    Backup::open(input)?.pairs(&mut |_, _| Ok(()))?;
    Ok(())
}

fn docker_configs() -> Vec<Vec<u8>> {
    let credential = pi_types::docker_config::Login {
        server: "https://index.docker.io/v1/".into(),
        username: "bob".into(),
        password: "pw".to_owned().into(),
        email: Some("a@b".into()),
    };
    let auth_only = br#"{"auths":{"https://index.docker.io/v1/":{"auth":"Ym9iOnB3"}}}"#;
    vec![pi_types::docker_config::write(&credential).to_vec(), auth_only.to_vec()]
}

fn docker_config(input: &[u8]) -> Outcome {
    let checked = check(input);
    let keyring = Keyring::parse([input]);
    assert!(checked.is_err() || keyring.is_ok(), "what a node stores, a kubelet must be able to read");
    if let Ok(keyring) = keyring {
        for image in ["docker.io/library/a", "a.example.com:5000/a/b:c", "x"] {
            _ = keyring.lookup(image);
        }
    }

    if let Ok(payload) = Payload::new(input.to_vec()) {
        let summary = payload.summary();
        let again = Summary::new(summary.registries().to_vec(), summary.expire_time_ms());
        assert_eq!(again, Ok(summary), "a proposed summary must be valid");
    }
    checked?;
    Ok(())
}

fn manifest(input: &[u8]) -> Outcome {
    let source = pi_cli::manifest::ManifestFile { name: "f".to_owned(), text: pi_types::text::read(input)? };
    if let Manifests::Access(all) = pi_cli::manifest::parse(&source)? {
        all.iter().for_each(|it| assert_reads_back(&it.declared));
    }
    Ok(())
}

/// An export that meant something else than its source would change who may log in.
fn assert_reads_back(declared: &Declared) {
    let text = declared.to_yaml().expect("every object can be written");
    let source = pi_cli::manifest::ManifestFile { name: "f".to_owned(), text: text.clone().into() };
    match pi_cli::manifest::parse(&source) {
        Ok(Manifests::Access(all)) => assert_eq!(&all[0].declared, declared, "{text}"),
        Ok(Manifests::Objects(_)) => panic!("the kind has changed: {text}"),
        Err(error) => panic!("{error}: {text}"),
    }
}

fn access_manifests() -> Vec<Vec<u8>> {
    let start = "apiVersion: secrets.pi/v1\nkind:";
    let credential =
        format!("{start} Credential\nmetadata: {{name: ci, tenant: acme}}\nspec:\n  roles: [pull]\n");
    let seeds = [
        format!(
            "{credential}  issuer: a\n  namespaces: [dev]\n  claims:\n    repository_id: '1'\n    'b': \"c\"\n"
        ),
        format!("{credential}  issuer: a\n  namespaceFromToken: true\n  expires: 2030-01-01T00:00:00.5Z\n"),
        format!("{start} Quota\nmetadata: {{name: acme}}\nspec: {{secrets: 50, pods: 0}}\n"),
    ];
    seeds.map(String::into_bytes).into()
}

fn toml<T: pi_runtime::config::Settings>(input: &[u8], prefix: &str) -> Result<T, Refused> {
    let file = Some((Path::new("f"), str::from_utf8(input)?));
    Ok(pi_runtime::config::from_sources(file, prefix, std::iter::empty(), &[])?)
}

fn region_config(input: &[u8]) -> Outcome {
    toml::<pi_node::config::Config>(input, "PI_REGION")?.check()?;
    Ok(())
}

fn gateway_config(input: &[u8]) -> Outcome {
    toml::<pi_gateway::config::Config>(input, "PI_GATEWAY")?.check()?;
    Ok(())
}

fn cli_config(input: &[u8]) -> Outcome {
    let file = pi_cli::config::ConfigFile::parse(str::from_utf8(input)?)?;
    // Redacting and printing must not panic either.
    _ = file.config.redacted().to_yaml();
    Ok(())
}

fn audit_lines() -> Vec<Vec<u8>> {
    let event = Event {
        time_ms: 1_795_521_600_123,
        region: "us-central1",
        node: 2,
        principal: Some("tenant:acme/ci"),
        action: "access_secret",
        resource: Resource::default(),
        outcome: "OK",
        revision: Some(7),
        ..Event::default()
    };
    let mut line = Vec::new();
    Head::GENESIS.clone().append(event.body().as_bytes(), &mut line);
    line.pop();
    vec![line]
}

fn audit_line(input: &[u8]) -> Outcome {
    // Any record body must produce a line that continues the chain.
    if !input.is_empty() && !input.contains(&b'\n') && input.len() < 8_192 {
        let (mut made, mut line, mut followed) = (Head::GENESIS, Vec::new(), Head::GENESIS);
        made.append(&[b"{", input, b"}"].concat(), &mut line);
        assert_eq!(followed.follow(line.trim_ascii_end()), Ok(()));
        assert_eq!(followed, made);
    }

    let mut head = Head::GENESIS;
    let followed = head.follow(input);
    match Link::read(input) {
        Ok(link) => assert!(followed.is_err() || (link.sequence == 1 && head.hash == link.hash)),
        Err(bad) => assert_eq!(followed, Err(bad), "an invalid line is refused for the same reason"),
    }
    Ok(followed?)
}

fn anchors() -> Vec<Vec<u8>> {
    vec![Anchor { node: 1, head: Head::GENESIS, time_ms: 5 }.line().into_bytes()]
}

fn audit_anchor(input: &[u8]) -> Outcome {
    let anchor = Anchor::read(str::from_utf8(input)?)?;
    assert_eq!(Anchor::read(&anchor.line()), Ok(anchor));
    Ok(())
}
