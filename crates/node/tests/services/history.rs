//! Earlier payloads: rollbacks, restores, purges, expiry and resealing.

use std::sync::atomic::{AtomicI64, Ordering};

use pi_proto::admin::v1::{GetHistoryRequest, HistoryCount, Role, SetHistoryRequest};
use pi_proto::secrets::v1::history_client::HistoryClient;
use pi_proto::secrets::v1::version::State;
use pi_proto::secrets::v1::{
    CreateRequest, DeleteRequest, ListRequest, ListVersionsRequest, RollbackRequest, RollbackResponse,
    UpdateRequest, Version,
};
use pi_raft::store::Store as _;
use pi_runtime::time::now_ms;
use pi_seal::kms::key_file::create_key_file;
use pi_state::{check, query};
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::harness::*;

fn history(node: &Harness) -> HistoryClient<Channel> {
    HistoryClient::new(node.channel.clone())
}

async fn roll_back(node: &Harness, name: &str, to_revision: u64) -> Result<RollbackResponse, Status> {
    Ok(history(node).rollback(tenant("acme", rollback(name, to_revision))).await?.into_inner())
}

async fn versions(node: &Harness, name: &str) -> Result<Vec<Version>, Status> {
    let request = ListVersionsRequest { region: REGION.into(), name: name.into(), ..Default::default() };
    Ok(history(node).list_versions(tenant("acme", request)).await?.into_inner().versions)
}

/// Each deleted secret as `NAMESPACE/NAME`, read in pages of one.
async fn deleted(node: &Harness, sign: impl Fn(ListRequest) -> Request<ListRequest>) -> Vec<String> {
    let mut request = ListRequest { page_size: 1, ..list_request() };
    let mut names = Vec::new();
    loop {
        let page = history(node).list_deleted(sign(request.clone())).await.unwrap().into_inner();
        let secrets = page.versions.into_iter().map(|version| version.secret.unwrap());
        names.extend(secrets.map(|secret| format!("{}/{}", secret.namespace, secret.name)));
        if page.next_page_token.is_empty() {
            return names;
        }
        request.page_token = page.next_page_token;
    }
}

async fn assert_password(node: &Harness, name: &str, password: &str) {
    let stored = node.access(name).await.unwrap().payload;
    assert!(stored == payload(password), "{name} does not have the password {password}");
}

fn rollback(name: &str, to_revision: u64) -> RollbackRequest {
    RollbackRequest { region: REGION.into(), name: name.into(), to_revision, ..Default::default() }
}

/// The number of earlier payloads in the node's state, whether they are usable or not.
fn earlier_payloads(node: &Harness) -> usize {
    query::versions_to_drop(&*node.store.reader(), i64::MAX, None, 1_000).unwrap().found.len()
}

#[tokio::test]
async fn a_writer_undoes_wrong_passwords_and_no_rollback_evicts_the_good_one() {
    let node = Harness::start().await;
    let good = node.create("db").await.unwrap().secret.unwrap();
    for wrong in ["one", "two", "three"] {
        node.set_password("db", wrong).await;
    }

    let writer = stored(&node, &[Role::Writer], None).await;
    for password in ["two", "three", "two"] {
        history(&node).rollback(writer.sign(rollback("db", 0))).await.unwrap();
        assert_password(&node, "db", password).await;
    }
    let answer = roll_back(&node, "db", good.revision).await.unwrap();
    let secret = answer.secret.unwrap();
    assert_eq!((secret.uid, secret.generation, answer.source_revision), (good.uid, 8, good.revision));
    assert_eq!(secret.registries, good.registries);
    assert_password(&node, "db", "pw").await;
    assert!(!roll_back(&node, "db", secret.revision).await.unwrap().changed);

    let versions = versions(&node, "db").await.unwrap();
    let states: Vec<_> = versions.iter().map(Version::state).collect();
    assert_eq!(states, [State::Replaced, State::Replaced, State::Replaced, State::Current]);
    assert_eq!(versions[2].author, "ci");
    wait_for_record(&node, ["tenant:acme/ci", "rollback_secret", "OK"]).await;

    let reader = stored(&node, &[Role::MetadataReader, Role::Accessor], None).await;
    assert_eq!(reason(history(&node).rollback(reader.sign(rollback("db", 0))).await), "PERMISSION_DENIED");
    assert_eq!(reason(history(&node).rollback(tenant("zeta", rollback("db", 0))).await), "SECRET_NOT_FOUND");
    assert_eq!(reason(roll_back(&node, "db", u64::MAX).await), "VERSION_NOT_FOUND");
}

#[tokio::test]
async fn the_list_of_deleted_secrets_has_what_a_rollback_restores_for_the_caller() {
    let node = Harness::start().await;
    for name in ["again", "changed", "gone", "purged"] {
        node.create(name).await.unwrap();
    }
    node.create_labelled("web", &[("team", "web")]).await;
    node.create_with(CreateRequest { namespace: "prod".into(), ..create_request("db") }).await.unwrap();
    node.set_password("changed", "new").await;
    for name in ["again", "gone", "purged", "web"] {
        node.delete(name).await;
    }
    let in_prod = DeleteRequest { namespace: "prod".into(), ..delete_request("db") };
    node.secrets().delete(tenant("acme", in_prod)).await.unwrap();
    node.create("again").await.unwrap();
    history(&node).delete_and_purge(tenant("acme", delete_request("purged"))).await.unwrap();

    let acme = |request| tenant("acme", request);
    assert_eq!(deleted(&node, acme).await, ["default/gone", "default/web", "prod/db"]);
    assert_eq!(deleted(&node, |it| acme(ListRequest { namespace: "prod".into(), ..it })).await, ["prod/db"]);
    let selected = |request| acme(ListRequest { label_selector: "team=web".into(), ..request });
    assert_eq!(deleted(&node, selected).await, ["default/web"]);
    assert_eq!(deleted(&node, |request| tenant("zeta", request)).await, [""; 0]);

    let reader = stored(&node, &[Role::MetadataReader], limited(&["prod"])).await;
    assert_eq!(deleted(&node, |request| reader.sign(request)).await, ["prod/db"]);
    let outside = reader.sign(ListRequest { namespace: "default".into(), ..list_request() });
    assert_eq!(reason(history(&node).list_deleted(outside).await), "PERMISSION_DENIED");
    let writer = stored(&node, &[Role::Writer, Role::Accessor], None).await;
    assert_eq!(reason(history(&node).list_deleted(writer.sign(list_request())).await), "PERMISSION_DENIED");

    roll_back(&node, "gone", 0).await.unwrap();
    assert_eq!(deleted(&node, acme).await, ["default/web", "prod/db"]);
    node.set_history(false).await;
    assert_eq!(deleted(&node, acme).await, [""; 0]);
}

#[tokio::test]
async fn listing_versions_needs_the_role_read_or_access() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();
    for (roles, is_allowed) in [
        (&[Role::MetadataReader][..], true),
        (&[Role::Writer, Role::Puller], false),
        (&[Role::Accessor], true),
    ] {
        let holder = stored(&node, roles, None).await;
        let request = ListVersionsRequest { region: REGION.into(), name: "db".into(), ..Default::default() };
        assert_eq!(history(&node).list_versions(holder.sign(request)).await.is_ok(), is_allowed, "{roles:?}");
    }
}

#[tokio::test]
async fn a_repeated_rollback_to_a_revision_succeeds_and_changes_nothing() {
    let node = Harness::start().await;
    let good = node.create("db").await.unwrap().secret.unwrap().revision;
    node.set_password("db", "wrong").await;

    let first = roll_back(&node, "db", good).await.unwrap();
    let second = roll_back(&node, "db", good).await.unwrap();
    assert_eq!(second, RollbackResponse { changed: false, ..first });

    // The same holds for the restore of a deleted secret.
    let last = node.set_password("db", "last").await.revision;
    node.delete("db").await;
    let first = roll_back(&node, "db", last).await.unwrap();
    let second = roll_back(&node, "db", last).await.unwrap();
    assert_eq!(second, RollbackResponse { changed: false, restored: false, ..first });

    // A payload that is no longer current must not be reported as current.
    node.set_password("db", "other").await;
    assert_eq!(reason(roll_back(&node, "db", last).await), "VERSION_NOT_FOUND");
}

#[tokio::test]
async fn a_busy_namespace_evicts_only_its_own_earlier_payloads() {
    let node = Harness::start().await;
    node.set_quota(2).await;
    node.create("db").await.unwrap();
    node.set_password("db", "second").await;

    for name in (0..12).map(|number| format!("job{number}")) {
        let create = CreateRequest { namespace: "ci".into(), ..create_request(&name) };
        node.create_with(create).await.unwrap();
        let delete = DeleteRequest { namespace: "ci".into(), ..delete_request(&name) };
        node.secrets().delete(tenant("acme", delete)).await.unwrap();
    }
    assert_eq!(earlier_payloads(&node), 8);
    assert_eq!(versions(&node, "db").await.unwrap().len(), 2);

    // The history is full, and the busy namespace pays for a change in the quiet one.
    node.set_password("db", "third").await;
    assert_eq!(earlier_payloads(&node), 8);
    assert_eq!(versions(&node, "db").await.unwrap().len(), 3);

    // Another tenant has a history of its own.
    node.secrets().create(tenant("zeta", create_request("db"))).await.unwrap();
    node.secrets().delete(tenant("zeta", delete_request("db"))).await.unwrap();
    assert_eq!(earlier_payloads(&node), 9);
    check::check(&*node.store.reader()).unwrap();
}

#[tokio::test]
async fn of_concurrent_restores_only_as_many_succeed_as_the_quota_allows() {
    let node = Harness::start().await;
    let names: Vec<_> = (0..8).map(|number| format!("s{number}")).collect();
    let mut deleted = Vec::new();
    for name in &names {
        deleted.push(node.create_labelled(name, &[("app", name)]).await);
        node.delete(name).await;
    }
    for number in 0..5 {
        node.create(&format!("other{number}")).await.unwrap();
    }

    let answers = futures::future::join_all(names.iter().map(|name| roll_back(&node, name, 0))).await;
    assert_eq!(answers.iter().flatten().count(), 3);
    for (answer, old) in answers.into_iter().zip(deleted) {
        let Ok(RollbackResponse { secret: Some(secret), restored: true, .. }) = answer else {
            assert_eq!(reason(answer), "QUOTA_EXCEEDED");
            assert_eq!(versions(&node, &old.name).await.unwrap()[0].state(), State::Deleted);
            continue;
        };
        assert_ne!(secret.uid, old.uid);
        assert_eq!((secret.generation, secret.labels), (1, old.labels));
        assert_password(&node, &old.name, "pw").await;
    }
    check::check(&*node.store.reader()).unwrap();
}

#[tokio::test]
async fn a_purge_keeps_nothing() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();
    for (leaked, new) in [("leaked-1", Some("first")), ("leaked-2", Some("leaked-2")), ("leaked-3", None)] {
        node.set_password("db", &format!("before-{leaked}")).await;
        node.set_password("db", leaked).await;
        let purge = UpdateRequest { payload: new.map(payload), ..update_request("db") };
        history(&node).update_and_purge(tenant("acme", purge)).await.unwrap();
        assert_eq!(earlier_payloads(&node), 0);
        assert_eq!(reason(roll_back(&node, "db", 0).await), "VERSION_NOT_FOUND");
        assert_password(&node, "db", new.unwrap_or(leaked)).await;
    }

    node.set_password("db", "new").await;
    let dry_run = UpdateRequest { validate_only: true, ..update_request("db") };
    history(&node).update_and_purge(tenant("acme", dry_run)).await.unwrap();
    node.delete("db").await;
    assert_eq!(earlier_payloads(&node), 2);
    history(&node).delete_and_purge(tenant("acme", delete_request("db"))).await.unwrap();
    assert_eq!(earlier_payloads(&node), 0);
    assert_eq!(reason(versions(&node, "db").await), "SECRET_NOT_FOUND");
    let refused = history(&node).delete_and_purge(tenant("acme", delete_request("db"))).await;
    assert_eq!(reason(refused), "SECRET_NOT_FOUND");
}

#[tokio::test]
async fn a_retry_gets_its_answer_after_a_purge_but_cannot_pass_for_one() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();
    let id = new_id();
    let request = || with_id(&id, tenant("acme", password_request("db", "wrong")));
    node.secrets().update(request()).await.unwrap();
    assert_eq!(reason(history(&node).update_and_purge(request()).await), "REQUEST_REUSED");

    let id = new_id();
    let roll_back = async || history(&node).rollback(with_id(&id, tenant("acme", rollback("db", 0)))).await;
    let first = roll_back().await.unwrap().into_inner();
    assert_eq!(roll_back().await.unwrap().into_inner(), first);
    assert_password(&node, "db", "pw").await;
    history(&node).delete_and_purge(tenant("acme", delete_request("db"))).await.unwrap();
    assert_eq!(roll_back().await.unwrap().into_inner(), first);
    assert_eq!(reason(versions(&node, "db").await), "SECRET_NOT_FOUND");
}

#[tokio::test]
async fn earlier_payloads_are_resealed_and_open_after_their_seed_is_retired() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();
    node.set_password("db", "second").await;
    node.delete("db").await;
    node.rotate("").await.unwrap();
    assert_eq!(node.rotated().await.seeds[0].payloads, 2);

    // The restart removes the retired seed from memory.
    let node = node.restart().await;
    retry("restore the secret", || roll_back(&node, "db", 0)).await;
    assert_password(&node, "db", "second").await;
    roll_back(&node, "db", 0).await.unwrap();
    assert_password(&node, "db", "pw").await;
}

#[tokio::test]
async fn a_leader_that_lacks_a_key_keeps_earlier_payloads_until_the_key_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
    create_key_file(&old).unwrap();
    create_key_file(&new).unwrap();
    let node = Harness::start_sealing_by(pi_seal::Config::key_file(&old)).await;
    node.create("db").await.unwrap();
    node.delete("db").await;

    let node = node.restart_after(|config, _| config.seal = Some(pi_seal::Config::key_file(&new))).await;
    retry("lead", || versions(&node, "db")).await;
    node.rotate("").await.unwrap();
    retry("open the new seed", || node.create("other")).await;
    // The leader looks for payloads to reseal every second.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    assert_eq!(earlier_payloads(&node), 1);

    let [old_keys, new_keys] = [&old, &new].map(|path| std::fs::read_to_string(path).unwrap());
    std::fs::write(&new, format!("{new_keys}{}\n", old_keys.lines().last().unwrap())).unwrap();
    let node = node.restart().await;
    retry("restore the secret", || roll_back(&node, "db", 0)).await;
    assert_password(&node, "db", "pw").await;
    node.rotated().await;
}

#[tokio::test]
async fn turning_history_off_and_on_revives_nothing() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();
    node.set_password("db", "second").await;

    node.set_history(false).await;
    node.set_history(true).await;
    assert_eq!(versions(&node, "db").await.unwrap().len(), 1);
    assert_eq!(reason(roll_back(&node, "db", 0).await), "VERSION_NOT_FOUND");

    // The leader erases the old payload, but not one that was kept afterwards.
    node.set_password("db", "third").await;
    wait_for("erase the old payload", || async { earlier_payloads(&node) }, |count| *count == 1).await;
    roll_back(&node, "db", 0).await.unwrap();
    assert_password(&node, "db", "second").await;
}

#[tokio::test]
async fn the_count_of_earlier_payloads_is_what_turning_history_off_erases() {
    let node = Harness::start().await;
    for name in ["changed", "deleted", "created-again", "untouched"] {
        node.create(name).await.unwrap();
    }
    node.set_password("changed", "second").await;
    node.set_password("changed", "third").await;
    node.delete("deleted").await;
    node.delete("created-again").await;
    node.create("created-again").await.unwrap();
    let count = async || {
        let request = operator(GetHistoryRequest { region: REGION.into() });
        node.admin().get_history(request).await.unwrap().into_inner().count.unwrap()
    };

    let expected = HistoryCount { payloads: 4, secrets: 3, deleted_secrets: 1, tenants: 1, partial: false };
    assert_eq!(count().await, expected);
    node.set_history(false).await;
    node.set_history(true).await;
    assert_eq!(count().await, HistoryCount::default());
}

#[tokio::test]
async fn turning_history_off_erases_it() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();
    node.set_password("db", "second").await;
    let request = SetHistoryRequest { region: REGION.into(), enabled: Some(false) };
    assert_eq!(reason(node.admin().set_history(tenant("acme", request)).await), "PERMISSION_DENIED");

    node.set_history(false).await;
    assert_eq!(reason(roll_back(&node, "db", 0).await), "HISTORY_OFF");
    assert_eq!(versions(&node, "db").await.unwrap().len(), 1);
    wait_for("erase the history", || async { earlier_payloads(&node) }, |count| *count == 0).await;
    node.delete("db").await;
    assert_eq!(earlier_payloads(&node), 0);
}

#[tokio::test]
async fn an_idle_region_erases_a_payload_after_seven_days() {
    const DAY_MS: i64 = 86_400_000;
    static AHEAD_MS: AtomicI64 = AtomicI64::new(0);
    let node = Harness::start_with_clock(|| now_ms() + AHEAD_MS.load(Ordering::Relaxed)).await;
    retry("take a secret", || node.create("db")).await;
    node.delete("db").await;
    assert_eq!(earlier_payloads(&node), 1);

    // A node reads its system clock only every 10 s.
    AHEAD_MS.store(7 * DAY_MS, Ordering::Relaxed);
    wait_for("erase the payload", || async { earlier_payloads(&node) }, |count| *count == 0).await;
    assert_eq!(reason(roll_back(&node, "db", 0).await), "SECRET_NOT_FOUND");
}
