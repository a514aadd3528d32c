//! Credentials that are limited to namespaces, or that expire.

use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use pi_proto::admin::v1::create_credential_request::Grant;
use pi_proto::admin::v1::{
    BootstrapRequest, CreateCredentialRequest, DeleteCredentialRequest, RestrictedGrant, Restrictions, Role,
    SetCredentialRolesRequest, TenantGrant,
};
use pi_proto::pods::v1 as pods;
use pi_proto::pods::v1::pods_client::PodsClient;
use pi_proto::problem::Kind;
use pi_proto::raw::Raw;
use pi_proto::secrets::v1::watch_response::Kind as Event;
use pi_proto::secrets::v1::{CreateRequest, ListRequest, WatchRequest};
use pi_runtime::time::now_ms;
use prost::{Message as _, encoding};
use prost_types::FileDescriptorSet;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Status};

use crate::audit::wait_for_record;
use crate::harness::*;

/// All roles that a credential with namespaces can have.
const MEMBER: &[Role] = &[Role::Writer, Role::MetadataReader, Role::Accessor];

pub fn request(
    holder: &Holder,
    roles: &[Role],
    restrictions: Option<Restrictions>,
) -> CreateCredentialRequest {
    let user = TenantGrant { tenant: "acme".into(), roles: roles.iter().map(|it| (*it).into()).collect() };
    let grant = match restrictions {
        None => Grant::Tenant(user),
        Some(_) => Grant::Restricted(RestrictedGrant { tenant: Some(user), restrictions }),
    };
    CreateCredentialRequest {
        region: REGION.into(),
        access_key_id: holder.id.to_string(),
        public_key: holder.public_key.as_bytes().to_vec(),
        principal: "ci".into(),
        grant: Some(grant),
    }
}

pub fn expiring(at_ms: i64) -> Option<Restrictions> {
    Some(Restrictions { expire_time_ms: Some(at_ms), ..Restrictions::default() })
}

pub fn limited(namespaces: &[&str]) -> Option<Restrictions> {
    Some(Restrictions {
        namespaces: namespaces.iter().map(|it| (*it).to_owned()).collect(),
        ..Default::default()
    })
}

pub async fn stored(node: &Harness, roles: &[Role], restrictions: Option<Restrictions>) -> Holder {
    let holder = Holder::new();
    node.credentials().create_credential(operator(request(&holder, roles, restrictions))).await.unwrap();
    holder
}

fn manifest(name: &str, namespace: &str) -> String {
    let mut pod = serde_json::json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"containers": [{"name": "c", "image": "r.example.com/a:v1"}]}});
    if !namespace.is_empty() {
        pod["metadata"]["namespace"] = namespace.into();
    }
    pod.to_string()
}

/// Creates a secret and a pod of tenant acme.
pub async fn fill(node: &Harness, namespace: &str, name: &str) {
    let secret = CreateRequest { namespace: namespace.into(), ..create_request(name) };
    node.secrets().create(tenant("acme", secret)).await.unwrap();
    let pod = pods::CreateRequest {
        region: REGION.into(),
        manifest: manifest(name, namespace),
        ..Default::default()
    };
    PodsClient::new(node.channel.clone()).create(tenant("acme", pod)).await.unwrap();
}

/// A method for clients, with the names and numbers of its request's fields.
struct Method {
    path: String,
    fields: Vec<(String, u32)>,
}

impl Method {
    fn all() -> Vec<Self> {
        let set = FileDescriptorSet::decode(pi_proto::FILE_DESCRIPTOR_SET).unwrap();
        let mut messages = std::collections::BTreeMap::new();
        for file in &set.file {
            messages.extend(
                file.message_type.iter().map(|it| (format!(".{}.{}", file.package(), it.name()), it)),
            );
        }

        let mut all = Vec::new();
        for file in set.file.iter().filter(|file| file.package() != "pi.raft.v1") {
            for (service, method) in file.service.iter().flat_map(|it| it.method.iter().map(move |m| (it, m)))
            {
                let input = messages[method.input_type()];
                all.push(Self {
                    path: format!("/{}.{}/{}", file.package(), service.name(), method.name()),
                    fields: input.field.iter().map(|it| (it.name().to_owned(), it.number() as u32)).collect(),
                });
            }
        }
        all
    }

    fn has_namespace(&self) -> bool {
        self.fields.iter().any(|(name, _)| name == "namespace")
    }

    async fn call(&self, node: &Harness, holder: &Holder, namespace: &str) -> Result<(), Status> {
        let mut bytes = Vec::new();
        for (name, number) in &self.fields {
            let value = match name.as_str() {
                "region" => REGION.to_owned(),
                "namespace" => namespace.to_owned(),
                "name" => "db".to_owned(),
                "image" => "alpine".to_owned(),
                "manifest" => manifest("db", ""),
                _ => continue,
            };
            encoding::string::encode(*number, &value, &mut bytes);
        }

        let mut grpc = tonic::client::Grpc::new(node.channel.clone());
        grpc.ready().await.unwrap();
        let path = PathAndQuery::try_from(self.path.as_str()).unwrap();
        let stream = grpc.server_streaming(holder.sign(Bytes::from(bytes)), path, Raw).await?;
        stream.into_inner().message().await.map(drop)
    }
}

fn is_out_of_scope(result: Result<(), Status>) -> bool {
    let kind = result.err().and_then(|status| pi_proto::status::decode(&status).problem?.kind);
    matches!(kind, Some(Kind::OutOfScope(_)))
}

/// The methods come from the descriptors, so a new one is tested without a change here.
#[tokio::test]
async fn every_method_keeps_to_the_scope() {
    // These reveal nothing about any namespace.
    const WITHOUT_NAMESPACE: [&str; 3] = ["/ListRegions", "/GetRegion", "/GetCaller"];
    let node = Harness::start().await;
    for namespace in ["default", "dev", "prod"] {
        fill(&node, namespace, "db").await;
    }
    let holder = stored(&node, MEMBER, limited(&["dev"])).await;

    let mut checked = 0;
    for method in Method::all() {
        let (path, outside) = (&method.path, method.call(&node, &holder, "prod").await);
        if WITHOUT_NAMESPACE.iter().any(|name| path.ends_with(name)) {
            assert!(outside.is_ok(), "{path}");
            continue;
        }
        assert_eq!(refusal(outside.clone()).code, Code::PermissionDenied, "{path}");

        let inside = method.call(&node, &holder, "dev").await;
        if inside.is_err_and(|status| status.code() == Code::PermissionDenied) {
            continue;
        }
        assert!(method.has_namespace() && is_out_of_scope(outside), "{path}");
        let is_listing = path.ends_with("/List") || path.ends_with("/Watch");
        assert_eq!(is_out_of_scope(method.call(&node, &holder, "").await), !is_listing, "{path}");
        checked += 1;
    }
    assert!(checked >= 13, "only {checked} methods were allowed in the scope");
    wait_for_record(&node, ["tenant:acme/ci", "access_secret", "PERMISSION_DENIED"]).await;
}

#[tokio::test]
async fn a_pods_manifest_and_a_dry_run_cannot_leave_the_scope() {
    let node = Harness::start().await;
    let holder = stored(&node, MEMBER, limited(&["dev"])).await;
    let create = async |namespace: &str, in_manifest, validate_only| {
        let (region, manifest) = (REGION.into(), manifest("web", in_manifest));
        let request = pods::CreateRequest { region, namespace: namespace.into(), manifest, validate_only };
        PodsClient::new(node.channel.clone()).create(holder.sign(request)).await.map(drop)
    };

    for validate_only in [true, false] {
        assert!(is_out_of_scope(create("", "prod", validate_only).await));
        assert!(is_out_of_scope(create("dev", "prod", validate_only).await));
        assert!(create("prod", "dev", validate_only).await.is_err());
        create("", "dev", validate_only).await.unwrap();

        // Of two keys, the last one counts.
        let manifest = manifest("web", "prod").replacen('{', r#"{"metadata":{"namespace":"dev"},"#, 1);
        let request =
            pods::CreateRequest { region: REGION.into(), manifest, validate_only, ..Default::default() };
        assert!(is_out_of_scope(
            PodsClient::new(node.channel.clone()).create(holder.sign(request)).await.map(drop)
        ));
    }
}

#[tokio::test]
async fn lists_and_watches_of_all_namespaces_show_only_the_scope() {
    let node = Harness::start().await;
    for (namespace, name) in
        [("a", "x"), ("dev", "x"), ("dev", "y"), ("dev-2", "x"), ("test", "a"), ("z", "x")]
    {
        fill(&node, namespace, name).await;
    }
    let holder = stored(&node, MEMBER, limited(&["test", "empty", "dev", "unused"])).await;
    let expected = ["dev/x", "dev/y", "test/a"];

    for page_size in 1..=4 {
        let (mut request, mut found, mut pages) =
            (ListRequest { page_size, ..list_request() }, Vec::new(), 0);
        while pages == 0 || !request.page_token.is_empty() {
            let page = node.secrets().list(holder.sign(request.clone())).await.unwrap().into_inner();
            found.extend(page.secrets.iter().map(|it| format!("{}/{}", it.namespace, it.name)));
            (request.page_token, pages) = (page.next_page_token, pages + 1);
        }
        assert_eq!((found, pages), (expected.map(str::to_owned).to_vec(), (2 + page_size) / page_size));
    }
    let mut pods = PodsClient::new(node.channel.clone());
    let listed =
        pods.list(holder.sign(pods::ListRequest { region: REGION.into(), ..Default::default() })).await;
    let listed =
        listed.unwrap().into_inner().pods.into_iter().map(|it| format!("{}/{}", it.namespace, it.name));
    assert_eq!(listed.collect::<Vec<_>>(), expected);

    let request = WatchRequest { region: REGION.into(), ..Default::default() };
    let mut secrets = node.secrets().watch(holder.sign(request)).await.unwrap().into_inner();
    let request = pods::WatchRequest { region: REGION.into(), ..Default::default() };
    let mut pods = pods.watch(holder.sign(request)).await.unwrap().into_inner();
    fill(&node, "prod", "new").await;
    fill(&node, "test", "new").await;

    let (mut of_secrets, mut of_pods) = (Vec::new(), Vec::new());
    while of_secrets.len() < 4 {
        let event = secrets.message().await.unwrap().unwrap();
        of_secrets.extend(event.secret.map(|it| format!("{}/{}", it.namespace, it.name)));
    }
    while of_pods.last().is_none_or(|last| last != "test/new") {
        let event = pods.message().await.unwrap().unwrap();
        of_pods.extend(event.pod.map(|it| format!("{}/{}", it.namespace, it.name)));
    }
    assert_eq!(of_secrets, ["dev/x", "dev/y", "test/a", "test/new"]);
    assert!(of_pods.iter().all(|it| of_secrets.contains(it)), "{of_pods:?}");
}

#[tokio::test]
async fn a_watch_ends_when_its_credential_returns_with_another_scope() {
    let node = Harness::start().await;
    let holder = stored(&node, MEMBER, None).await;
    let watch = WatchRequest { region: REGION.into(), ..Default::default() };
    let mut stream = node.secrets().watch(holder.sign(watch)).await.unwrap().into_inner();

    let delete =
        DeleteCredentialRequest { region: REGION.into(), access_key_id: holder.id.to_string(), force: false };
    node.credentials().delete_credential(operator(delete)).await.unwrap();
    node.credentials()
        .create_credential(operator(request(&holder, MEMBER, limited(&["dev"]))))
        .await
        .unwrap();
    assert_eq!(final_status(&mut stream).await.code(), Code::Unauthenticated);
}

#[tokio::test]
async fn a_scope_excludes_the_roles_of_the_whole_tenant() {
    let node = Harness::start().await;
    let holder = stored(&node, MEMBER, limited(&["dev"])).await;
    for role in [Role::Admin, Role::Manager] {
        let create = request(&Holder::new(), &[role], limited(&["dev"]));
        assert_eq!(
            refusal(node.credentials().create_credential(operator(create)).await).code,
            Code::InvalidArgument
        );

        let (region, access_key_id) = (REGION.into(), holder.id.to_string());
        let set = SetCredentialRolesRequest { region, access_key_id, roles: vec![role.into()] };
        assert_eq!(
            refusal(node.credentials().set_credential_roles(operator(set)).await).code,
            Code::InvalidArgument
        );
    }

    // What this version would see of a later version's restriction.
    let unknown = request(&Holder::new(), MEMBER, Some(Restrictions::default()));
    assert_eq!(
        refusal(node.credentials().create_credential(operator(unknown)).await).code,
        Code::InvalidArgument
    );
}

#[tokio::test]
async fn an_expired_credential_is_refused_everywhere_and_its_watch_ends() {
    static AHEAD_MS: AtomicI64 = AtomicI64::new(0);
    let root = Holder::new();
    let node =
        Harness::pristine_with_clock(1, || now_ms() + AHEAD_MS.load(Ordering::Relaxed), 300, &root).await;
    let bootstrap = BootstrapRequest { region: REGION.into(), members: vec![node.member.clone()] };
    node.admin().bootstrap(root.sign(bootstrap)).await.unwrap();
    retry("take a secret", || node.create("first")).await;

    // The holder's token outlives its credential.
    let holder = stored(&node, MEMBER, expiring(now_ms() + 200_000)).await;
    let id = new_id();
    let create = async || node.secrets().create(with_id(&id, holder.sign(create_request("db")))).await;
    create().await.unwrap();
    let watch = WatchRequest { region: REGION.into(), ..Default::default() };
    let mut stream = node.secrets().watch(holder.sign(watch)).await.unwrap().into_inner();
    while stream.message().await.unwrap().unwrap().kind() != Event::Synced {}

    AHEAD_MS.store(200_000, Ordering::Relaxed);
    assert!(final_status(&mut stream).await.message().starts_with("this credential expired"));
    assert_eq!(refusal(create().await).code, Code::Unauthenticated, "a retry gets no stored answer");
    for method in Method::all().iter().filter(|it| !it.path.ends_with("/ListRegions")) {
        let refused = refusal(method.call(&node, &holder, "dev").await);
        assert!(refused.message.starts_with("this credential expired"), "{}: {refused:?}", method.path);
    }
}
