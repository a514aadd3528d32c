//! Fuzz targets for the region's request parsers, from bytes to domain values.

use pi_node::failure::Failure;
use pi_node::parsers::secrets::{self, AccessImage, Create, Update};
use pi_node::parsers::tokens::{Fingerprint, PageToken, ResumeToken};
use pi_node::parsers::{
    Freshness, List, Target as Secret, Watch, credentials as validate, pods, read_members,
};
use pi_proto::admin::v1::{self as admin, BootstrapRequest, Member};
use pi_proto::nodes::v1 as nodes;
use pi_proto::secrets::v1 as wire;
use pi_types::SecretName;
use prost::Message;

use crate::target::{Outcome, Refused, Target};

pub(super) const TARGETS: [Target; 11] = [
    Target { name: "create", run: create, words: WORDS, seeds: || vec![seed(&create_request())] },
    Target { name: "update", run: update, words: WORDS, seeds: updates },
    Target { name: "delete", run: delete, words: WORDS, seeds: deletes },
    Target { name: "get_and_access", run: get_and_access, words: WORDS, seeds: gets },
    Target { name: "list", run: list, words: WORDS, seeds: lists },
    Target { name: "watch", run: watch, words: WORDS, seeds: watches },
    Target { name: "pod", run: pod, words: POD_WORDS, seeds: pods },
    Target { name: "bootstrap", run: bootstrap, words: WORDS, seeds: bootstraps },
    Target { name: "credentials", run: credentials, words: WORDS, seeds: some_credentials },
    Target { name: "kubelets", run: kubelets, words: WORDS, seeds: some_kubelets },
    Target { name: "page_and_resume_tokens", run: tokens, words: &[], seeds: some_tokens },
];

const POD_WORDS: &[&[u8]] = &[
    b"\"apiVersion\":\"v1\"",
    b"\"kind\":\"Pod\"",
    b"\"imagePullSecrets\":[{\"name\":\"a\"}]",
    b"\"nodeSelector\":{\"a\":\"b\"}",
    b"\"status\":{}",
    b"null",
    b"[]",
];

const WORDS: &[&[u8]] = &[
    b"us-central1",
    b"kubernetes.io/dockerconfigjson",
    b"app.example.com/name",
    b"a in (b,c),!d,e!=f",
    b"tier notin (x)",
    b"{\"auths\":{\"a\":{\"auth\":\"YTpi\"}}}",
    b"127.0.0.1:7101",
    b"..",
    b"\xf0\x9f\xa6\x80",
];

fn seed(message: &impl Message) -> Vec<u8> {
    message.encode_to_vec()
}

fn create_request() -> wire::CreateRequest {
    wire::CreateRequest {
        region: "us-central1".into(),
        namespace: "default".into(),
        name: "db".into(),
        labels: [("app".to_owned(), "web".to_owned())].into(),
        payload: br#"{"auths":{"a":{"auth":"YTpi"}}}"#.to_vec(),
        ..Default::default()
    }
}

fn updates() -> Vec<Vec<u8>> {
    let create = create_request();
    let request = wire::UpdateRequest {
        region: create.region,
        name: create.name,
        payload: Some(create.payload),
        labels: Some(wire::StringMap { entries: create.labels }),
        ..Default::default()
    };
    vec![seed(&request)]
}

fn deletes() -> Vec<Vec<u8>> {
    vec![seed(&wire::DeleteRequest { region: "r".into(), name: "db".into(), ..Default::default() })]
}

fn gets() -> Vec<Vec<u8>> {
    let image = wire::AccessImageRequest {
        region: "r".into(),
        image: "127.0.0.1:5000/team/app:1.2".into(),
        secrets: vec!["db".into()],
        ..Default::default()
    };
    vec![
        seed(&wire::GetRequest { region: "r".into(), name: "db".into(), ..Default::default() }),
        seed(&image),
    ]
}

fn lists() -> Vec<Vec<u8>> {
    let request = wire::ListRequest {
        region: "r".into(),
        label_selector: "a in (b,c),!d".into(),
        page_size: 9,
        ..Default::default()
    };
    vec![seed(&request)]
}

fn watches() -> Vec<Vec<u8>> {
    let request = wire::WatchRequest {
        region: "r".into(),
        name: "db".into(),
        label_selector: "a=b".into(),
        ..Default::default()
    };
    vec![seed(&request)]
}

fn bootstraps() -> Vec<Vec<u8>> {
    let member = |id| Member { id, raft_address: format!("h{id}:1"), client_address: format!("h{id}:2") };
    vec![seed(&BootstrapRequest { region: "r".into(), members: (1..=3).map(member).collect() })]
}

/// Checks that a failure converts to a status.
fn refused(failure: Failure) -> Refused {
    let status = pi_node::status::to_status(&failure, &pi_node::failure::RequestInfo::default());
    assert!(!status.message().is_empty() && status.metadata().len() < 16);
    failure.into()
}

/// Decodes a request, and validates it with `read`.
fn valid<M: Message + Default, T>(
    input: &[u8],
    read: impl FnOnce(M) -> Result<T, Failure>,
) -> Result<T, Refused> {
    read(M::decode(input)?).map_err(refused)
}

fn create(input: &[u8]) -> Outcome {
    let create = valid(input, Create::read)?;
    assert!(create.payload.len() <= pi_types::limits::PAYLOAD_BYTES_MAX);
    Ok(())
}

fn update(input: &[u8]) -> Outcome {
    valid(input, Update::read).map(drop)
}

fn delete(input: &[u8]) -> Outcome {
    valid(input, |request| secrets::delete(&request)).map(drop)
}

/// Decodes the input as both a `GetRequest` and an `AccessImageRequest`.
fn get_and_access(input: &[u8]) -> Outcome {
    let access = valid(input, |request| AccessImage::read(&request));
    if let Ok(AccessImage { image, .. }) = &access {
        assert_eq!(image.as_str().parse().as_ref(), Ok(image), "a name is read back as the same one");
    }

    let secret = valid(input, |get: wire::GetRequest| Secret::<SecretName>::read(&get.namespace, &get.name));
    let freshness = valid(input, |get: wire::GetRequest| Freshness::read(get.consistency));
    secret.and(freshness).map(drop).or(access.map(drop))
}

fn list(input: &[u8]) -> Outcome {
    let request = wire::ListRequest::decode(input)?;
    let wire::ListRequest { namespace, label_selector, page_size, consistency, .. } = &request;
    let list = List::read(namespace, label_selector, *page_size, *consistency).map_err(refused)?;
    assert!(list.page_size > 0 && list.page_size <= pi_types::limits::LIST_PAGE_MAX);
    Ok(())
}

fn watch(input: &[u8]) -> Outcome {
    let request = wire::WatchRequest::decode(input)?;
    Watch::read(&request.namespace, &request.name, &request.label_selector).map_err(refused)?;
    Ok(())
}

fn pods() -> Vec<Vec<u8>> {
    let manifest = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"foo","labels":{"a":"b"}},
        "spec":{"containers":[{"name":"foo","image":"a/b:v1"}],"imagePullSecrets":[{"name":"key"}]}}"#;
    vec![manifest.as_bytes().to_vec()]
}

/// Uses the input as the manifest. Other targets cover the request's remaining fields.
fn pod(input: &[u8]) -> Outcome {
    let manifest = String::from_utf8_lossy(input).into_owned();
    let request = pi_proto::pods::v1::CreateRequest { manifest, ..Default::default() };
    let (_, manifest) = pods::create_pod(&request).map_err(refused)?;

    let json = manifest.json();
    assert!(json.len() <= pi_types::limits::POD_MANIFEST_BYTES_MAX);
    let again = pi_types::pod::Manifest::parse(json.as_bytes()).expect("what was accepted is accepted again");
    assert!(again == manifest, "and means the same");
    Ok(())
}

fn bootstrap(input: &[u8]) -> Outcome {
    valid(input, |request: BootstrapRequest| read_members(request.members, 1)).map(drop)
}

fn some_credentials() -> Vec<Vec<u8>> {
    let grant = admin::create_credential_request::Grant::Operator(admin::OperatorGrant {});
    let create = admin::CreateCredentialRequest {
        region: "us-central1".into(),
        access_key_id: "PIAK00000000000000000000".into(),
        public_key: vec![7; 32],
        principal: "ci".into(),
        grant: Some(grant),
    };
    let list = admin::ListCredentialsRequest {
        region: "us-central1".into(),
        tenant: "acme".into(),
        ..Default::default()
    };
    let restricted = admin::RestrictedGrant {
        tenant: Some(admin::TenantGrant { tenant: "acme".into(), roles: vec![admin::Role::Puller.into()] }),
        restrictions: Some(admin::Restrictions {
            namespaces: vec!["dev".into()],
            namespace_from_token: false,
            expire_time_ms: Some(1_800_000_000_000),
            issuer: Some("github".into()),
            claims: [("repository_id".into(), "1".into())].into(),
        }),
    };
    let apply = admin::ApplyCredentialRequest {
        region: "us-central1".into(),
        name: "ci".into(),
        grant: Some(restricted.clone()),
        ..Default::default()
    };
    let restricted = admin::CreateCredentialRequest {
        access_key_id: "PIAKAAAAAAAAAAAAAAAAAAAA".into(),
        public_key: Vec::new(),
        grant: Some(admin::create_credential_request::Grant::Restricted(restricted)),
        ..create.clone()
    };
    vec![seed(&create), seed(&restricted), seed(&list), seed(&apply)]
}

/// Decodes the input as several requests of `pi.admin.v1.Credentials`.
fn credentials(input: &[u8]) -> Outcome {
    let here = "us-central1".parse().expect("a name");
    let create = valid(input, |request| validate::create(request, &here)).map(drop);
    let list = valid(input, |request| validate::list(&request)).map(drop);
    let roles = valid(input, |request| validate::set_roles(&request)).map(drop);
    let apply = valid(input, validate::apply).map(|new| {
        let name = pi_auth::DeclaredName::of(&new.access_key_id, new.principal.as_str(), &new.grant);
        assert!(name.is_some(), "only a declared credential can be applied");
    });
    create.or(list).or(roles).or(apply)
}

fn some_kubelets() -> Vec<Vec<u8>> {
    let instance = "0190163d-8694-739b-aea5-966c26f8ad91".to_owned();
    let register = nodes::RegisterRequest {
        region: "us-central1".into(),
        node_name: "m1".into(),
        pods_max: 110,
        ended: vec![instance.clone()],
        instance: instance.clone(),
        place: "vm-7:/var/lib/pi-kubelet".into(),
        version: "0.1.0".into(),
        ..Default::default()
    };
    let report = nodes::ReportPodRequest {
        region: "us-central1".into(),
        tenant: "acme".into(),
        name: "foo".into(),
        uid: instance.clone(),
        instance,
        ..Default::default()
    };
    vec![seed(&register), seed(&report)]
}

/// Decodes the input as a kubelet's `RegisterRequest` and `ReportPodRequest`.
fn kubelets(input: &[u8]) -> Outcome {
    let register = valid(input, pods::Register::read).map(|register| {
        assert!(!register.kubelet.place.contains(char::is_control), "operators see it on their terminals");
    });
    let report = valid(input, pods::report_pod).map(drop);
    register.or(report)
}

fn some_tokens() -> Vec<Vec<u8>> {
    let arguments = Fingerprint::of(&[b"a"]);
    let name: SecretName = "db".parse().expect("a name");
    let page = PageToken { namespace: "default".parse().expect("a name"), name };
    let group = pi_raft::GroupId::from_bytes([9; 16]);
    let resume = ResumeToken { revision: 7, region: "r".parse().expect("a name"), group };
    vec![page.encode(arguments).into_bytes(), resume.encode(arguments).into_bytes()]
}

fn tokens(input: &[u8]) -> Outcome {
    let text = str::from_utf8(input)?;
    let arguments = Fingerprint::of(&[b"a"]);
    let page = PageToken::<SecretName>::decode(text, arguments);
    if let Ok(token) = &page {
        assert_eq!(token.encode(arguments), text, "the encoding is canonical");
    }
    let resume = ResumeToken::decode(text, &"r".parse().expect("a name"), arguments);
    if let Ok(token) = &resume {
        assert_eq!(token.encode(arguments), text, "the encoding is canonical");
    }
    Ok(page.map(drop).or(resume.map(drop))?)
}
