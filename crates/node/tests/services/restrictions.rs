//! Credentials that are limited to namespaces, or that expire.

use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use pi_proto::admin::v1::{Restrictions, Role};
use pi_proto::pods::v1 as pods;
use pi_proto::problem::Kind;
use pi_proto::secrets::v1::ListRequest;
use pi_proto::secrets::v1::watch_response::Kind as Event;
use pi_runtime::time::now_ms;
use prost::{Message as _, encoding};
use prost_types::FileDescriptorSet;
use tonic::{Code, Status};

use crate::harness::*;

/// All roles that a credential with namespaces can have.
const MEMBER: &[Role] = &[Role::Writer, Role::MetadataReader, Role::Accessor];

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
                "manifest" => manifest_in("db", ""),
                _ => continue,
            };
            encoding::string::encode(*number, &value, &mut bytes);
        }

        call_raw(node, &self.path, holder.sign(Bytes::from(bytes))).await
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
        let (region, manifest) = (REGION.into(), manifest_in("web", in_manifest));
        let request = pods::CreateRequest { region, namespace: namespace.into(), manifest, validate_only };
        node.pods().create(holder.sign(request)).await.map(drop)
    };

    for validate_only in [true, false] {
        assert!(is_out_of_scope(create("", "prod", validate_only).await));
        assert!(is_out_of_scope(create("dev", "prod", validate_only).await));
        assert!(create("prod", "dev", validate_only).await.is_err());
        create("", "dev", validate_only).await.unwrap();

        // Of two keys, the last one counts.
        let manifest = manifest_in("web", "prod").replacen('{', r#"{"metadata":{"namespace":"dev"},"#, 1);
        let request =
            pods::CreateRequest { region: REGION.into(), manifest, validate_only, ..Default::default() };
        assert!(is_out_of_scope(node.pods().create(holder.sign(request)).await.map(drop)));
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
    let mut pods = node.pods();
    let listed =
        pods.list(holder.sign(pods::ListRequest { region: REGION.into(), ..Default::default() })).await;
    let listed =
        listed.unwrap().into_inner().pods.into_iter().map(|it| format!("{}/{}", it.namespace, it.name));
    assert_eq!(listed.collect::<Vec<_>>(), expected);

    let mut secrets = node.secrets().watch(holder.sign(watch_request())).await.unwrap().into_inner();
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
    let mut stream = node.secrets().watch(holder.sign(watch_request())).await.unwrap().into_inner();

    node.credentials().delete_credential(operator(holder.delete_request())).await.unwrap();
    node.create_credential(holder.ci_request(MEMBER, limited(&["dev"]))).await.unwrap();
    assert_eq!(final_status(&mut stream).await.code(), Code::Unauthenticated);
}

#[tokio::test]
async fn a_scope_excludes_the_roles_of_the_whole_tenant() {
    let node = Harness::start().await;
    let holder = stored(&node, MEMBER, limited(&["dev"])).await;
    for role in [Role::Admin, Role::Manager] {
        let create = Holder::new().ci_request(&[role], limited(&["dev"]));
        assert_eq!(refusal(node.create_credential(create).await).code, Code::InvalidArgument);

        let set = operator(holder.roles_request(&[role]));
        assert_eq!(refusal(node.credentials().set_credential_roles(set).await).code, Code::InvalidArgument);
    }

    // What this version would see of a later version's restriction.
    let unknown = Holder::new().ci_request(MEMBER, Some(Restrictions::default()));
    assert_eq!(refusal(node.create_credential(unknown).await).code, Code::InvalidArgument);
}

#[tokio::test]
async fn an_expired_credential_is_refused_everywhere_and_its_watch_ends() {
    static AHEAD_MS: AtomicI64 = AtomicI64::new(0);
    let node = Harness::start_with_clock(|| now_ms() + AHEAD_MS.load(Ordering::Relaxed)).await;
    retry("take a secret", || node.create("first")).await;

    // The holder's token outlives its credential.
    let holder = stored(&node, MEMBER, expiring(now_ms() + 200_000)).await;
    let id = new_id();
    let create = async || node.secrets().create(with_id(&id, holder.sign(create_request("db")))).await;
    create().await.unwrap();
    let mut stream = node.secrets().watch(holder.sign(watch_request())).await.unwrap().into_inner();
    next_of_kind(&mut stream, Event::Synced).await;

    AHEAD_MS.store(200_000, Ordering::Relaxed);
    assert!(final_status(&mut stream).await.message().starts_with("this credential expired"));
    assert_eq!(refusal(create().await).code, Code::Unauthenticated, "a retry gets no stored answer");
    for method in Method::all().iter().filter(|it| !it.path.ends_with("/ListRegions")) {
        let refused = refusal(method.call(&node, &holder, "dev").await);
        assert!(refused.message.starts_with("this credential expired"), "{}: {refused:?}", method.path);
    }
}
