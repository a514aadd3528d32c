//! Earlier payloads: rollbacks, restores, purges, expiry and resealing.

use std::sync::atomic::{AtomicI64, Ordering};

use pi_proto::admin::v1::admin_client::AdminClient;
use pi_proto::admin::v1::{BootstrapRequest, GetHistoryRequest, HistoryCount, Role, SetHistoryRequest};
use pi_proto::secrets::v1::history_client::HistoryClient;
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_proto::secrets::v1::version::State;
use pi_proto::secrets::v1::{
    AccessRequest, CreateRequest, DeleteRequest, ListVersionsRequest, RollbackRequest, RollbackResponse,
    Secret, UpdateRequest, Version,
};
use pi_raft::store::Store as _;
use pi_runtime::time::now_ms;
use pi_seal::kms::key_file::create_key_file;
use pi_state::{check, query};
use tonic::Status;
use tonic::transport::Channel;

use crate::audit::wait_for_record;
use crate::harness::*;
use crate::{restrictions, sealing};

/// A user of tenant acme.
pub struct User(pub Channel);

impl User {
    fn history(&self) -> HistoryClient<Channel> {
        HistoryClient::new(self.0.clone())
    }

    fn secrets(&self) -> SecretsClient<Channel> {
        SecretsClient::new(self.0.clone())
    }

    pub async fn update(&self, name: &str, password: &str) -> Secret {
        let answer = self.secrets().update(tenant("acme", update(name, Some(password)))).await;
        answer.unwrap().into_inner().secret.unwrap()
    }

    pub async fn purge(&self, name: &str, password: Option<&str>) -> Result<(), Status> {
        self.history().update_and_purge(tenant("acme", update(name, password))).await.map(drop)
    }

    async fn delete(&self, name: &str) {
        self.secrets().delete(tenant("acme", delete(name))).await.unwrap();
    }

    pub async fn roll_back(&self, name: &str, to_revision: u64) -> Result<RollbackResponse, Status> {
        Ok(self.history().rollback(tenant("acme", rollback(name, to_revision))).await?.into_inner())
    }

    async fn versions(&self, name: &str) -> Result<Vec<Version>, Status> {
        let request = ListVersionsRequest { region: REGION.into(), name: name.into(), ..Default::default() };
        Ok(self.history().list_versions(tenant("acme", request)).await?.into_inner().versions)
    }

    pub async fn assert_password(&self, name: &str, password: &str) {
        let request = AccessRequest { region: REGION.into(), name: name.into(), ..Default::default() };
        let answer = self.secrets().access(tenant("acme", request)).await.unwrap().into_inner();
        assert!(answer.payload == payload(password), "{name} does not have the password {password}");
    }
}

fn update(name: &str, password: Option<&str>) -> UpdateRequest {
    UpdateRequest {
        region: REGION.into(),
        name: name.into(),
        payload: password.map(payload),
        ..Default::default()
    }
}

fn delete(name: &str) -> DeleteRequest {
    DeleteRequest { region: REGION.into(), name: name.into(), ..Default::default() }
}

fn rollback(name: &str, to_revision: u64) -> RollbackRequest {
    RollbackRequest { region: REGION.into(), name: name.into(), to_revision, ..Default::default() }
}

pub async fn switch(channel: &Channel, enabled: bool) -> Result<(), Status> {
    let request = SetHistoryRequest { region: REGION.into(), enabled: Some(enabled) };
    AdminClient::new(channel.clone()).set_history(operator(request)).await.map(drop)
}

pub fn reason<T>(result: Result<T, Status>) -> String {
    refusal(result).reason.unwrap()
}

/// The number of earlier payloads in the node's state, whether they are usable or not.
fn stored(node: &Harness) -> usize {
    query::versions_to_drop(&*node.store.reader(), i64::MAX, None, 1_000).unwrap().found.len()
}

async fn start() -> (Harness, User) {
    let node = Harness::start().await;
    let user = User(node.channel.clone());
    (node, user)
}

#[tokio::test]
async fn a_writer_undoes_wrong_passwords_and_no_rollback_evicts_the_good_one() {
    let (node, user) = start().await;
    let good = node.create("db").await.unwrap().secret.unwrap();
    for wrong in ["one", "two", "three"] {
        user.update("db", wrong).await;
    }

    let writer = restrictions::stored(&node, &[Role::Writer], None).await;
    for password in ["two", "three", "two"] {
        user.history().rollback(writer.sign(rollback("db", 0))).await.unwrap();
        user.assert_password("db", password).await;
    }
    let answer = user.roll_back("db", good.revision).await.unwrap();
    let secret = answer.secret.unwrap();
    assert_eq!((secret.uid, secret.generation, answer.source_revision), (good.uid, 8, good.revision));
    assert_eq!(secret.registries, good.registries);
    user.assert_password("db", "pw").await;
    assert!(!user.roll_back("db", secret.revision).await.unwrap().changed);

    let versions = user.versions("db").await.unwrap();
    let states: Vec<_> = versions.iter().map(Version::state).collect();
    assert_eq!(states, [State::Replaced, State::Replaced, State::Replaced, State::Current]);
    assert_eq!(versions[2].author, "ci");
    wait_for_record(&node, ["tenant:acme/ci", "rollback_secret", "OK"]).await;

    let reader = restrictions::stored(&node, &[Role::MetadataReader, Role::Accessor], None).await;
    assert_eq!(reason(user.history().rollback(reader.sign(rollback("db", 0))).await), "PERMISSION_DENIED");
    assert_eq!(reason(user.history().rollback(tenant("zeta", rollback("db", 0))).await), "SECRET_NOT_FOUND");
    assert_eq!(reason(user.roll_back("db", u64::MAX).await), "VERSION_NOT_FOUND");
}

#[tokio::test]
async fn listing_versions_needs_the_role_read_or_access() {
    let (node, user) = start().await;
    node.create("db").await.unwrap();
    for (roles, is_allowed) in [
        (&[Role::MetadataReader][..], true),
        (&[Role::Writer, Role::Puller], false),
        (&[Role::Accessor], true),
    ] {
        let holder = restrictions::stored(&node, roles, None).await;
        let request = ListVersionsRequest { region: REGION.into(), name: "db".into(), ..Default::default() };
        assert_eq!(user.history().list_versions(holder.sign(request)).await.is_ok(), is_allowed, "{roles:?}");
    }
}

#[tokio::test]
async fn a_repeated_rollback_to_a_revision_succeeds_and_changes_nothing() {
    let (node, user) = start().await;
    let good = node.create("db").await.unwrap().secret.unwrap().revision;
    user.update("db", "wrong").await;

    let first = user.roll_back("db", good).await.unwrap();
    let second = user.roll_back("db", good).await.unwrap();
    assert_eq!(second, RollbackResponse { changed: false, ..first });

    // The same holds for the restore of a deleted secret.
    let last = user.update("db", "last").await.revision;
    user.delete("db").await;
    let first = user.roll_back("db", last).await.unwrap();
    let second = user.roll_back("db", last).await.unwrap();
    assert_eq!(second, RollbackResponse { changed: false, restored: false, ..first });

    // A payload that is no longer current must not be reported as current.
    user.update("db", "other").await;
    assert_eq!(reason(user.roll_back("db", last).await), "VERSION_NOT_FOUND");
}

#[tokio::test]
async fn a_busy_namespace_evicts_only_its_own_earlier_payloads() {
    let (node, user) = start().await;
    node.admin().set_quota(operator(quota_request(2))).await.unwrap();
    node.create("db").await.unwrap();
    user.update("db", "second").await;

    for name in (0..12).map(|number| format!("job{number}")) {
        let create = CreateRequest { namespace: "ci".into(), ..create_request(&name) };
        user.secrets().create(tenant("acme", create)).await.unwrap();
        let delete = DeleteRequest { namespace: "ci".into(), ..delete(&name) };
        user.secrets().delete(tenant("acme", delete)).await.unwrap();
    }
    assert_eq!(stored(&node), 8);
    assert_eq!(user.versions("db").await.unwrap().len(), 2);

    // The history is full, and the busy namespace pays for a change in the quiet one.
    user.update("db", "third").await;
    assert_eq!(stored(&node), 8);
    assert_eq!(user.versions("db").await.unwrap().len(), 3);

    // Another tenant has a history of its own.
    user.secrets().create(tenant("zeta", create_request("db"))).await.unwrap();
    user.secrets().delete(tenant("zeta", delete("db"))).await.unwrap();
    assert_eq!(stored(&node), 9);
    check::check(&*node.store.reader()).unwrap();
}

#[tokio::test]
async fn of_concurrent_restores_only_as_many_succeed_as_the_quota_allows() {
    let (node, user) = start().await;
    let names: Vec<_> = (0..8).map(|number| format!("s{number}")).collect();
    let mut deleted = Vec::new();
    for name in &names {
        deleted.push(node.create_labelled(name, &[("app", name)]).await);
        user.delete(name).await;
    }
    for number in 0..5 {
        node.create(&format!("other{number}")).await.unwrap();
    }

    let answers = futures::future::join_all(names.iter().map(|name| user.roll_back(name, 0))).await;
    assert_eq!(answers.iter().flatten().count(), 3);
    for (answer, old) in answers.into_iter().zip(deleted) {
        let Ok(RollbackResponse { secret: Some(secret), restored: true, .. }) = answer else {
            assert_eq!(reason(answer), "QUOTA_EXCEEDED");
            assert_eq!(user.versions(&old.name).await.unwrap()[0].state(), State::Deleted);
            continue;
        };
        assert_ne!(secret.uid, old.uid);
        assert_eq!((secret.generation, secret.labels), (1, old.labels));
        user.assert_password(&old.name, "pw").await;
    }
    check::check(&*node.store.reader()).unwrap();
}

#[tokio::test]
async fn a_purge_keeps_nothing() {
    let (node, user) = start().await;
    node.create("db").await.unwrap();
    for new in [Some("new"), Some("leaked"), None] {
        user.update("db", "other").await;
        user.update("db", "leaked").await;
        user.purge("db", new).await.unwrap();
        assert_eq!(stored(&node), 0);
        assert_eq!(reason(user.roll_back("db", 0).await), "VERSION_NOT_FOUND");
        user.assert_password("db", new.unwrap_or("leaked")).await;
    }

    user.update("db", "new").await;
    let dry_run = UpdateRequest { validate_only: true, ..update("db", None) };
    user.history().update_and_purge(tenant("acme", dry_run)).await.unwrap();
    user.delete("db").await;
    assert_eq!(stored(&node), 2);
    user.history().delete_and_purge(tenant("acme", delete("db"))).await.unwrap();
    assert_eq!(stored(&node), 0);
    assert_eq!(reason(user.versions("db").await), "SECRET_NOT_FOUND");
    assert_eq!(
        reason(user.history().delete_and_purge(tenant("acme", delete("db"))).await),
        "SECRET_NOT_FOUND"
    );
}

#[tokio::test]
async fn a_retry_gets_its_answer_after_a_purge_but_cannot_pass_for_one() {
    let (node, user) = start().await;
    node.create("db").await.unwrap();
    let id = new_id();
    let request = || with_id(&id, tenant("acme", update("db", Some("wrong"))));
    user.secrets().update(request()).await.unwrap();
    assert_eq!(reason(user.history().update_and_purge(request()).await), "REQUEST_REUSED");

    let id = new_id();
    let roll_back = async || user.history().rollback(with_id(&id, tenant("acme", rollback("db", 0)))).await;
    let first = roll_back().await.unwrap().into_inner();
    assert_eq!(roll_back().await.unwrap().into_inner(), first);
    user.assert_password("db", "pw").await;
    user.history().delete_and_purge(tenant("acme", delete("db"))).await.unwrap();
    assert_eq!(roll_back().await.unwrap().into_inner(), first);
    assert_eq!(reason(user.versions("db").await), "SECRET_NOT_FOUND");
}

#[tokio::test]
async fn earlier_payloads_are_resealed_and_open_after_their_seed_is_retired() {
    let (node, user) = start().await;
    node.create("db").await.unwrap();
    user.update("db", "second").await;
    user.delete("db").await;
    sealing::rotate(&node, "").await;
    assert_eq!(sealing::rotated(&node).await.seeds[0].payloads, 2);

    // The restart removes the retired seed from memory.
    let node = node.restart().await;
    let user = User(node.channel.clone());
    retry("restore the secret", || user.roll_back("db", 0)).await;
    user.assert_password("db", "second").await;
    user.roll_back("db", 0).await.unwrap();
    user.assert_password("db", "pw").await;
}

#[tokio::test]
async fn a_leader_that_lacks_a_key_keeps_earlier_payloads_until_the_key_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
    create_key_file(&old).unwrap();
    create_key_file(&new).unwrap();
    let node = Harness::start_sealing_by(pi_seal::Config::key_file(&old)).await;
    node.create("db").await.unwrap();
    User(node.channel.clone()).delete("db").await;

    let node = node.restart_after(|config, _| config.seal = Some(pi_seal::Config::key_file(&new))).await;
    let user = User(node.channel.clone());
    retry("lead", || user.versions("db")).await;
    sealing::rotate(&node, "").await;
    retry("open the new seed", || node.create("other")).await;
    // The leader looks for payloads to reseal every second.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    assert_eq!(stored(&node), 1);

    let [old_keys, new_keys] = [&old, &new].map(|path| std::fs::read_to_string(path).unwrap());
    std::fs::write(&new, format!("{new_keys}{}\n", old_keys.lines().last().unwrap())).unwrap();
    let node = node.restart().await;
    let user = User(node.channel.clone());
    retry("restore the secret", || user.roll_back("db", 0)).await;
    user.assert_password("db", "pw").await;
    sealing::rotated(&node).await;
}

#[tokio::test]
async fn turning_history_off_and_on_revives_nothing() {
    let (node, user) = start().await;
    node.create("db").await.unwrap();
    user.update("db", "second").await;

    switch(&node.channel, false).await.unwrap();
    switch(&node.channel, true).await.unwrap();
    assert_eq!(user.versions("db").await.unwrap().len(), 1);
    assert_eq!(reason(user.roll_back("db", 0).await), "VERSION_NOT_FOUND");

    // The leader erases the old payload, but not one that was kept afterwards.
    user.update("db", "third").await;
    retry("erase the old payload", || async { (stored(&node) == 1).then_some(()).ok_or("kept") }).await;
    user.roll_back("db", 0).await.unwrap();
    user.assert_password("db", "second").await;
}

#[tokio::test]
async fn the_count_of_earlier_payloads_is_what_turning_history_off_erases() {
    let (node, user) = start().await;
    for name in ["changed", "deleted", "created-again", "untouched"] {
        node.create(name).await.unwrap();
    }
    user.update("changed", "second").await;
    user.update("changed", "third").await;
    user.delete("deleted").await;
    user.delete("created-again").await;
    node.create("created-again").await.unwrap();
    let count = async || {
        let request = operator(GetHistoryRequest { region: REGION.into() });
        node.admin().get_history(request).await.unwrap().into_inner().count.unwrap()
    };

    let expected = HistoryCount { payloads: 4, secrets: 3, deleted_secrets: 1, tenants: 1, partial: false };
    assert_eq!(count().await, expected);
    switch(&node.channel, false).await.unwrap();
    switch(&node.channel, true).await.unwrap();
    assert_eq!(count().await, HistoryCount::default());
}

#[tokio::test]
async fn turning_history_off_erases_it() {
    let (node, user) = start().await;
    node.create("db").await.unwrap();
    user.update("db", "second").await;
    let request = SetHistoryRequest { region: REGION.into(), enabled: Some(false) };
    assert_eq!(reason(node.admin().set_history(tenant("acme", request)).await), "PERMISSION_DENIED");

    switch(&node.channel, false).await.unwrap();
    assert_eq!(reason(user.roll_back("db", 0).await), "HISTORY_OFF");
    assert_eq!(user.versions("db").await.unwrap().len(), 1);
    retry("erase the history", || async { (stored(&node) == 0).then_some(()).ok_or("kept") }).await;
    user.delete("db").await;
    assert_eq!(stored(&node), 0);
}

#[tokio::test]
async fn an_idle_region_erases_a_payload_after_seven_days() {
    const DAY_MS: i64 = 86_400_000;
    static AHEAD_MS: AtomicI64 = AtomicI64::new(0);
    let root = Holder::new();
    let node =
        Harness::pristine_with_clock(1, || now_ms() + AHEAD_MS.load(Ordering::Relaxed), 300, &root).await;
    let bootstrap = BootstrapRequest { region: REGION.into(), members: vec![node.member.clone()] };
    node.admin().bootstrap(root.sign(bootstrap)).await.unwrap();
    retry("take a secret", || node.create("db")).await;
    let user = User(node.channel.clone());
    user.delete("db").await;
    assert_eq!(stored(&node), 1);

    // A node reads its system clock only every 10 s.
    AHEAD_MS.store(7 * DAY_MS, Ordering::Relaxed);
    let erased = async {
        while stored(&node) > 0 {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    within_ticks(6_000, erased).await;
    assert_eq!(reason(user.roll_back("db", 0).await), "SECRET_NOT_FOUND");
}
