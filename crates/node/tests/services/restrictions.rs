//! Credentials that are limited to namespaces, or that expire.

use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use pi_node::parsers::tokens::{Fingerprint, ResumeToken};
use pi_proto::admin::v1::{Restrictions, Role};
use pi_proto::pods::v1 as pods;
use pi_proto::problem::Kind;
use pi_proto::secrets::v1::watch_response::Kind as Event;
use pi_proto::secrets::v1::{ListRequest, WatchRequest};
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
        let is_listing = ["/List", "/ListDeleted", "/Watch"].iter().any(|name| path.ends_with(name));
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

/// Watches secrets and pods. Returns the first resume token of each, or its refusal.
async fn resume(
    node: &Harness,
    holder: &Holder,
    namespace: &str,
    tokens: [String; 2],
) -> [Result<String, Status>; 2] {
    let [of_secrets, of_pods] = tokens;
    let secrets = async {
        let request =
            WatchRequest { namespace: namespace.into(), resume_token: of_secrets, ..watch_request() };
        let mut stream = node.secrets().watch(holder.sign(request)).await?.into_inner();
        Ok::<_, Status>(stream.message().await?.unwrap().resume_token)
    };
    let pods = async {
        let request = pods::WatchRequest {
            region: REGION.into(),
            namespace: namespace.into(),
            resume_token: of_pods,
            ..Default::default()
        };
        let mut stream = node.pods().watch(holder.sign(request)).await?.into_inner();
        Ok::<_, Status>(stream.message().await?.unwrap().resume_token)
    };
    [secrets.await, pods.await]
}

#[tokio::test]
async fn a_watch_of_all_namespaces_resumes_only_for_the_same_scope() {
    let node = Harness::start().await;
    let scopes = [
        limited(&["dev", "old"]),
        limited(&["old", "dev"]),
        limited(&["dev", "prod"]),
        limited(&["dev"]),
        None,
    ];
    let mut holders = Vec::new();
    for scope in scopes {
        holders.push(stored(&node, MEMBER, scope).await);
    }

    for (first, issued_to) in holders.iter().enumerate() {
        let of_all = resume(&node, issued_to, "", Default::default()).await.map(Result::unwrap);
        let of_one = resume(&node, issued_to, "dev", Default::default()).await.map(Result::unwrap);

        for (second, holder) in holders.iter().enumerate() {
            let is_same_scope = first == second || first + second == 1;
            for resumed in resume(&node, holder, "", of_all.clone()).await {
                assert_eq!(resumed.is_ok(), is_same_scope, "from {first} to {second}: {resumed:?}");
                if let Err(status) = &resumed {
                    assert!(status.message().contains("namespaces have changed"), "{status}");
                    assert_refused(resumed, Code::OutOfRange, "WATCH_TOO_OLD");
                }
            }
            for resumed in resume(&node, holder, "dev", of_one.clone()).await {
                resumed.expect("a watch of one namespace does not depend on the others");
            }
        }
    }
}

/// Every node decodes the same format, and compares the group with its own.
#[tokio::test]
async fn a_resume_token_without_a_scope_is_accepted_and_one_with_a_scope_keeps_the_format() {
    let node = Harness::start().await;
    let group = node.membership(REGION).await.unwrap().group;
    let group = pi_raft::GroupId::from_bytes(group[..].try_into().unwrap());
    let arguments = Fingerprint::of(&[b"watch", b"acme", b"", b"", b""]);

    for (name, scope) in [("a", limited(&["dev"])), ("b", None)] {
        let holder = stored(&node, MEMBER, scope).await;
        let mut stream = node.secrets().watch(holder.sign(watch_request())).await.unwrap().into_inner();
        let issued = next_of_kind(&mut stream, Event::Synced).await.resume_token;
        let issued = ResumeToken::decode(&issued, &REGION.parse().unwrap(), arguments).unwrap();
        assert_ne!(issued.group, group);

        fill(&node, "dev", name).await;
        let resume_token = ResumeToken { group, ..issued }.encode(arguments);
        let request = WatchRequest { resume_token, ..watch_request() };
        let mut stream = node.secrets().watch(holder.sign(request)).await.unwrap().into_inner();
        let missed = next_message(&mut stream).await;
        assert_eq!((missed.kind(), missed.secret.unwrap().name.as_str()), (Event::Created, name));
    }
}

#[tokio::test]
async fn a_page_token_is_refused_if_the_earlier_pages_may_lack_a_namespace() {
    let node = Harness::start().await;
    for (namespace, name) in [("a", "x"), ("dev", "x"), ("dev", "y")] {
        fill(&node, namespace, name).await;
    }
    let narrow = stored(&node, MEMBER, limited(&["dev"])).await;
    let wide = stored(&node, MEMBER, limited(&["a", "dev"])).await;
    let unlimited = stored(&node, MEMBER, None).await;
    let next_token = async |holder: &Holder, token: &str| {
        let request = ListRequest { page_size: 1, page_token: token.into(), ..list_request() };
        node.secrets().list(holder.sign(request)).await.map(|page| page.into_inner().next_page_token)
    };

    let token = next_token(&narrow, "").await.unwrap();
    next_token(&narrow, &token).await.unwrap();
    for holder in [&wide, &unlimited] {
        assert_eq!(refusal(next_token(holder, &token).await).violations[0].field, "page_token");
    }

    // An unlimited caller's token has no scope, and serves every caller.
    next_token(&narrow, &next_token(&unlimited, "").await.unwrap()).await.unwrap();
}

#[tokio::test]
async fn a_scope_excludes_the_roles_of_the_whole_tenant() {
    let node = Harness::start().await;
    let holder = stored(&node, MEMBER, limited(&["dev"])).await;
    for role in [Role::Admin, Role::Auditor, Role::Manager] {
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
