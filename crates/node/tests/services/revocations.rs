//! Signed revocations: a region keeps its callers', and applies those that a gateway carries to it.

use bytes::Bytes;
use pi_node::config::Limits;
use pi_proto::admin::v1::create_credential_request::Grant;
use pi_proto::admin::v1::{
    GetCallerRequest, InspectRegionRequest, OperatorGrant, RevocationObstacle, RevocationState, Role,
    SetCredentialDisabledRequest, StatusRequest, StatusResponse,
};
use pi_proto::metadata::HELD;
use pi_proto::raft::v1::revocations_client::RevocationsClient;
use pi_proto::raft::v1::routing_client::RoutingClient;
use pi_proto::raft::v1::{
    DeliverRevocationsRequest, GetMembersRequest, ListRevocationsRequest, RevocationsPart,
};
use pi_proto::regions::v1::GetRegionRequest;
use pi_proto::secrets::v1::Consistency;
use pi_proto::status::decode;
use pi_runtime::time::now_ms;
use pi_test_support::ignore_pauses;
use tonic::Request;

use crate::harness::*;

/// A region of one node. The test acts as its gateway.
struct Site {
    node: Harness,
    operator: Holder,
}

/// The revocation of `target` that `author` has signed at this time.
fn signed(author: &Holder, target: &Holder, time_ms: i64) -> Bytes {
    author.signer.revoke(&"pi".parse().unwrap(), target.id, time_ms, false).to_bytes().into()
}

fn user(tenant: &str, role: Role) -> Grant {
    Grant::Tenant(tenant_grant(tenant, &[role]))
}

impl Site {
    async fn start() -> Self {
        // The leader forgets a gateway that has not polled for 10 s.
        ignore_pauses();
        let (node, operator) = Harness::secure(Limits::default()).await;
        Self { node, operator }
    }

    async fn store(&self, holder: &Holder, grant: Grant) {
        let request = self.operator.sign(holder.create_request("ci", grant));
        self.node.credentials().create_credential(request).await.unwrap();
    }

    async fn holder(&self, grant: Grant) -> Holder {
        let holder = Holder::new();
        self.store(&holder, grant).await;
        holder
    }

    /// Changes the credential as the operator, and returns whether the revocation was recorded.
    async fn set_disabled(&self, target: &Holder, disabled: bool, revocation: &[u8]) -> bool {
        let revocation = revocation.to_vec();
        let request = SetCredentialDisabledRequest { revocation, ..target.disabled_request(disabled) };
        let answer = self.node.credentials().set_credential_disabled(self.operator.sign(request)).await;
        answer.unwrap().into_inner().is_recorded
    }

    /// What the holder learns about outstanding revocations. `None` if its key is refused.
    async fn state(&self, holder: &Holder) -> Option<RevocationState> {
        let request = holder.sign(GetCallerRequest { region: REGION.into() });
        Some(self.node.credentials().get_caller(request).await.ok()?.into_inner().revocations())
    }

    async fn works(&self, holder: &Holder) -> bool {
        self.state(holder).await.is_some()
    }

    async fn status(&self) -> StatusResponse {
        let request = self.operator.sign(StatusRequest { region: REGION.into() });
        self.node.admin().status(request).await.unwrap().into_inner()
    }

    async fn poll(&self, gateway_id: u64) -> u64 {
        let request = GetMembersRequest { region: REGION.into(), gateway_id, ..Default::default() };
        let answer = RoutingClient::new(self.node.channel.clone()).get_members(request).await;
        answer.unwrap().into_inner().credentials_version.unwrap()
    }

    async fn parts(&self, known_digests: Vec<u64>) -> Vec<RevocationsPart> {
        let request = ListRevocationsRequest { region: REGION.into(), known_digests };
        let answer = RevocationsClient::new(self.node.channel.clone()).list_revocations(request).await;
        answer.unwrap().into_inner().parts
    }

    async fn list(&self) -> Vec<Bytes> {
        self.parts(Vec::new()).await.into_iter().flat_map(|part| part.revocations).collect()
    }

    /// Returns the positions of the outstanding revocations.
    async fn deliver_by(&self, gateway_id: u64, revocations: &[Bytes]) -> Vec<u32> {
        self.poll(gateway_id).await;
        let revocations = revocations.to_vec();
        let request = DeliverRevocationsRequest { region: REGION.into(), revocations, gateway_id };
        let answer = RevocationsClient::new(self.node.channel.clone()).deliver_revocations(request).await;
        answer.unwrap().into_inner().outstanding
    }

    async fn deliver(&self, revocations: &[Bytes]) -> Vec<u32> {
        self.deliver_by(1, revocations).await
    }
}

#[tokio::test]
async fn a_callers_revocation_is_listed_until_the_credential_is_enabled() {
    let site = Site::start().await;
    let key = site.holder(user("acme", Role::Puller)).await;
    site.set_disabled(&key, true, &[]).await;
    let before = site.poll(1).await;
    assert_eq!(site.poll(1).await, before);

    let revocation = signed(&site.operator, &key, now_ms());
    for _ in 0..2 {
        assert!(site.set_disabled(&key, true, &revocation).await);
    }
    assert_ne!(site.poll(1).await, before);
    assert_eq!(site.list().await, std::slice::from_ref(&revocation));

    assert!(!site.set_disabled(&key, false, &revocation).await);
    assert!(site.list().await.is_empty());
    assert!(site.deliver(&[revocation]).await.is_empty());
    assert!(site.works(&key).await);
}

#[tokio::test]
async fn an_invalid_revocation_is_not_kept_and_still_disables() {
    let site = Site::start().await;
    let key = site.holder(user("acme", Role::Puller)).await;
    let manager = site.holder(user("acme", Role::Manager)).await;
    let of_other_cluster = site.operator.signer.revoke(&"other".parse().unwrap(), key.id, now_ms(), false);

    for revocation in [
        Bytes::from_static(b"garbage"),
        signed(&site.operator, &manager, now_ms()),
        signed(&manager, &key, now_ms()),
        signed(&site.operator, &key, now_ms() + 3_600_000),
        of_other_cluster.to_bytes().into(),
    ] {
        site.set_disabled(&key, false, &[]).await;
        assert!(!site.set_disabled(&key, true, &revocation).await);
        assert!(!site.works(&key).await && site.list().await.is_empty());
    }
}

#[tokio::test]
async fn a_list_sends_only_the_parts_that_have_changed() {
    let site = Site::start().await;
    for _ in 0..8 {
        let key = site.holder(user("acme", Role::Puller)).await;
        site.deliver(&[signed(&site.operator, &key, 1)]).await;
    }
    let known = Vec::from_iter(site.parts(Vec::new()).await.iter().map(|part| part.digest));

    let key = site.holder(user("acme", Role::Puller)).await;
    assert!(site.parts(known.clone()).await.iter().all(|part| part.revocations.is_empty()));

    let new = signed(&site.operator, &key, 1);
    site.set_disabled(&key, true, &new).await;
    let mut parts = site.parts(known).await;
    parts.retain(|part| !part.revocations.is_empty());
    assert!(matches!(&parts[..], [only] if only.revocations.contains(&new)), "{parts:?}");
}

#[tokio::test]
async fn carried_revocations_apply_oldest_first_and_are_audited() {
    let site = Site::start().await;
    let [first, second] = [Holder::new(), Holder::new()];
    let manager = site.holder(user("acme", Role::Manager)).await;
    for key in [&first, &second] {
        site.store(key, user("acme", Role::Puller)).await;
    }

    let offered = [
        signed(&manager, &manager, 2),
        Bytes::from_static(b"garbage"),
        signed(&manager, &Holder::new(), 1),
        signed(&manager, &second, 2),
        signed(&manager, &first, 1),
    ];
    assert!(site.deliver(&offered).await.is_empty());
    for key in [&first, &second, &manager] {
        assert!(!site.works(key).await);
    }
    assert_eq!(site.list().await.len(), 3);

    let carried = || async {
        Vec::from_iter(records(&site.node).into_iter().filter(|it| it["detail"]["from"] == "another region"))
    };
    let audited = wait_for("audit the revocations", carried, |all| all.len() == 3).await;
    assert_eq!([&audited[2]["principal"], &audited[2]["action"]], ["system", "change_credential"]);
    assert_eq!(
        [&audited[2]["detail"]["author"], &audited[2]["resource"]["credential"]],
        [manager.id.as_str(); 2]
    );
}

#[tokio::test]
async fn a_refused_revocation_changes_nothing_and_is_reported_with_its_obstacle() {
    let site = Site::start().await;
    let key = site.holder(user("acme", Role::Puller)).await;
    let admin = site.holder(user("acme", Role::Admin)).await;
    let foreign = site.holder(user("other", Role::Manager)).await;
    let mut forged = signed(&site.operator, &key, 1).to_vec();
    forged[120] ^= 1;

    for (revocation, target, obstacle) in [
        (Bytes::from(forged), &key, RevocationObstacle::AuthorUnknown),
        (signed(&Holder::new(), &key, 1), &key, RevocationObstacle::AuthorUnknown),
        (signed(&admin, &key, 1), &key, RevocationObstacle::AuthorNotPermitted),
        (signed(&foreign, &key, 1), &key, RevocationObstacle::AuthorNotPermitted),
        (signed(&site.operator, &site.operator, 1), &site.operator, RevocationObstacle::LastOperator),
    ] {
        let before = site.status().await.last_log_index;
        assert_eq!(site.deliver(&vec![revocation; 50]).await, Vec::from_iter(0..50));
        assert!(site.works(target).await);

        // The node may have anchored its audit trail meanwhile.
        let status = site.status().await;
        assert!(status.last_log_index < before + 50);
        let named = status.outstanding_revocations.iter().map(|it| (&*it.access_key_id, it.obstacle()));
        assert_eq!(Vec::from_iter(named), [(target.id.as_str(), obstacle)]);
    }

    let forced = site.operator.signer.revoke(&"pi".parse().unwrap(), site.operator.id, 1, true);
    assert!(site.deliver(&[forced.to_bytes().into()]).await.is_empty());
    assert!(!site.works(&site.operator).await);
}

#[tokio::test]
async fn a_revocation_is_outstanding_until_it_applies_is_withdrawn_or_is_repeated() {
    let site = Site::start().await;
    let (key, author) = (site.holder(user("acme", Role::Puller)).await, Holder::new());
    let offered = [signed(&author, &key, 1)];
    let has_alarm = async || {
        let request = site.operator.sign(InspectRegionRequest { region: REGION.into() });
        let alarms = site.node.members().inspect_region(request).await.unwrap().into_inner().alarms;
        let named = format!("{} (acme:ci)", key.id);
        alarms.iter().any(|it| it.name == "REVOCATION_OUTSTANDING" && !it.warning && it.text.contains(&named))
    };

    // A gateway that does not reach the other region clears nothing.
    site.deliver_by(1, &offered).await;
    site.deliver_by(2, &[]).await;
    assert!(has_alarm().await);
    site.deliver_by(1, &[]).await;
    assert!(!has_alarm().await);

    site.deliver(&offered).await;
    site.set_disabled(&key, true, &[]).await;
    assert!(!has_alarm().await);

    site.set_disabled(&key, false, &[]).await;
    site.store(&author, Grant::Operator(OperatorGrant {})).await;
    assert!(site.deliver(&offered).await.is_empty());
    assert!(!has_alarm().await && !site.works(&key).await);
}

#[tokio::test]
async fn a_tenant_learns_only_of_its_own_and_of_operators_outstanding_revocations() {
    use RevocationState::{Applied, Outstanding, Unspecified};
    let site = Site::start().await;
    let own = site.holder(user("acme", Role::Writer)).await;
    let other = site.holder(user("other", Role::Writer)).await;
    let states =
        async || [site.state(&own).await, site.state(&other).await, site.state(&site.operator).await];
    assert_eq!(states().await, [Some(Unspecified); 3]);

    site.deliver(&[]).await;
    assert_eq!(states().await, [Some(Applied); 3]);
    site.deliver(&[signed(&Holder::new(), &other, 1)]).await;
    assert_eq!(states().await, [Applied, Outstanding, Outstanding].map(Some));
    site.deliver(&[signed(&Holder::new(), &site.operator, 1)]).await;
    assert_eq!(states().await, [Some(Outstanding); 3]);
}

#[tokio::test]
async fn a_leader_refuses_held_reads_and_changes_so_that_the_gateway_retries() {
    fn held<T>(mut request: Request<T>) -> Request<T> {
        request.metadata_mut().insert(HELD, "1".parse().unwrap());
        request
    }
    let site = Site::start().await;
    let (node, admin) = (&site.node, site.holder(user("acme", Role::Admin)).await);
    node.secrets().create(admin.sign(create_request("db"))).await.unwrap();
    let stale = GetRegionRequest { region: REGION.into(), consistency: Consistency::Stale.into() };
    let inspect = InspectRegionRequest { region: REGION.into() };

    for refusal in [
        node.secrets().access(held(admin.sign(access_request("db")))).await.map(drop),
        node.secrets().create(held(admin.sign(create_request("new")))).await.map(drop),
        node.regions().get_region(held(admin.sign(stale))).await.map(drop),
        node.members().inspect_region(held(site.operator.sign(inspect))).await.map(drop),
    ] {
        let details = decode(&refusal.unwrap_err());
        assert_eq!((details.reason.as_deref(), details.not_proposed), (Some("NO_LEADER"), true));
    }
    node.secrets().create(admin.sign(create_request("new"))).await.unwrap();
}
