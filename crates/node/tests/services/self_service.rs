//! A tenant manages its own credentials, and gains no rights by that.

use pi_auth::jwt::Signer;
use pi_proto::admin::v1::create_credential_request::Grant;
use pi_proto::admin::v1::{
    CreateCredentialRequest, DeleteCredentialRequest, KubeletGrant, OperatorGrant, Role,
    SetCredentialDisabledRequest, SetCredentialRolesRequest, TenantGrant,
};
use pi_runtime::time::now_ms;
use tonic::{Code, Status};

use crate::audit::wait_for_record;
use crate::harness::*;
use crate::restrictions::{expiring, request, stored};

/// New keys with the mark of tenant acme.
fn marked() -> Holder {
    let (id, secret) = pi_auth::credential::generate().unwrap();
    let id = id.marked_for(&"acme".parse().unwrap());
    Holder { id, public_key: secret.public_key(), signer: Signer::new(id, &secret) }
}

/// Sends one holder's changes of credentials.
struct As<'a>(&'a Harness, &'a Holder);

impl As<'_> {
    async fn create(&self, request: CreateCredentialRequest) -> Result<(), Status> {
        self.0.credentials().create_credential(self.1.sign(request)).await.map(drop)
    }

    async fn set_disabled(&self, other: &Holder, disabled: bool) -> Result<(), Status> {
        let (region, access_key_id) = (REGION.into(), other.id.to_string());
        let request = SetCredentialDisabledRequest { region, access_key_id, disabled, force: false };
        self.0.credentials().set_credential_disabled(self.1.sign(request)).await.map(drop)
    }

    async fn set_role(&self, other: &Holder, role: Role) -> Result<(), Status> {
        let (region, access_key_id) = (REGION.into(), other.id.to_string());
        let request = SetCredentialRolesRequest { region, access_key_id, roles: vec![role.into()] };
        self.0.credentials().set_credential_roles(self.1.sign(request)).await.map(drop)
    }

    async fn delete(&self, other: &Holder) -> Result<(), Status> {
        let request = DeleteCredentialRequest {
            region: REGION.into(),
            access_key_id: other.id.to_string(),
            force: false,
        };
        self.0.credentials().delete_credential(self.1.sign(request)).await.map(drop)
    }
}

#[track_caller]
pub fn assert_denied(result: Result<(), Status>, cause: &str) {
    let refused = refusal(result);
    assert!(refused.code == Code::PermissionDenied && refused.message.contains(cause), "{refused:?}");
}

#[tokio::test]
async fn only_an_admin_with_the_role_manage_changes_credentials() {
    let node = Harness::start().await;
    let admin = stored(&node, &[Role::Admin], None).await;
    let manager = stored(&node, &[Role::Admin, Role::Manager], None).await;
    let (by_admin, by_manager, new) = (As(&node, &admin), As(&node, &manager), marked());
    let list = async || node.secrets().list(new.sign(list_request())).await.map_err(|it| it.code()).map(drop);

    assert_denied(by_admin.create(request(&new, &[Role::Puller], None)).await, "the role \"manage\"");
    assert_denied(by_admin.set_role(&admin, Role::Manager).await, "the role \"manage\"");
    assert_denied(by_admin.delete(&manager).await, "the role \"manage\"");

    by_manager.create(request(&new, &[Role::Puller], None)).await.unwrap();
    assert_eq!(list().await, Err(Code::PermissionDenied));
    by_manager.set_role(&new, Role::MetadataReader).await.unwrap();
    by_manager.set_disabled(&new, true).await.unwrap();
    assert_eq!(list().await, Err(Code::Unauthenticated));
    by_manager.set_disabled(&new, false).await.unwrap();
    assert_eq!(list().await, Ok(()));
    by_manager.delete(&new).await.unwrap();
    assert_eq!(list().await, Err(Code::Unauthenticated));
    wait_for_record(&node, ["tenant:acme/ci", "delete_credential", "OK"]).await;
}

#[tokio::test]
async fn no_change_gives_more_rights_or_a_longer_life_than_the_callers() {
    let node = Harness::start().await;
    let end_ms = now_ms() + 3_600_000;
    let manager = stored(&node, &[Role::Accessor, Role::Manager], expiring(end_ms)).await;
    let by = As(&node, &manager);

    let new = marked();
    assert_denied(by.create(request(&new, &[Role::Writer], expiring(end_ms))).await, "the role write");
    assert_denied(by.create(request(&new, &[Role::Admin], expiring(end_ms))).await, "the role admin");
    assert_denied(by.create(request(&new, &[Role::Manager], expiring(end_ms))).await, "only an operator");
    assert_denied(by.create(request(&new, &[Role::Puller], None)).await, "outlive");
    assert_denied(by.create(request(&new, &[Role::Puller], expiring(end_ms + 1))).await, "outlive");
    by.create(request(&new, &[Role::Puller], expiring(end_ms))).await.unwrap();

    assert_denied(by.set_role(&new, Role::Admin).await, "the role admin");
    assert_denied(by.set_role(&manager, Role::Admin).await, "the role admin");
    let lasting = stored(&node, &[Role::Puller], None).await;
    assert_denied(by.set_role(&lasting, Role::Accessor).await, "outlive");

    let admin = stored(&node, &[Role::Admin], expiring(end_ms)).await;
    for (stronger, cause) in [(&lasting, "outlive"), (&admin, "the role admin")] {
        by.set_disabled(stronger, true).await.unwrap();
        assert_denied(by.set_disabled(stronger, false).await, cause);
    }
}

#[tokio::test]
async fn a_tenant_reaches_no_credential_or_access_key_of_others() {
    let node = Harness::start().await;
    let manager = stored(&node, &[Role::Admin, Role::Manager], None).await;
    let by = As(&node, &manager);

    for grant in [
        Grant::Operator(OperatorGrant {}),
        Grant::Kubelet(KubeletGrant { node_name: "m1".into() }),
        Grant::Tenant(TenantGrant { tenant: "zeta".into(), roles: vec![Role::Puller.into()] }),
    ] {
        let of =
            |holder| CreateCredentialRequest { grant: Some(grant.clone()), ..request(holder, &[], None) };
        let (own, foreign) = (marked(), Holder::new());
        assert_denied(by.create(of(&own)).await, "only for tenant acme");

        // Whether or not this region has the other credential.
        assert_denied(by.create(request(&foreign, &[Role::Admin], None)).await, "not generated for");
        node.credentials().create_credential(operator(of(&foreign))).await.unwrap();
        assert_denied(by.create(request(&foreign, &[Role::Admin], None)).await, "not generated for");

        for result in [
            by.set_disabled(&foreign, true).await,
            by.set_role(&foreign, Role::Admin).await,
            by.delete(&foreign).await,
        ] {
            assert_eq!(refusal(result).reason.as_deref(), Some("CREDENTIAL_NOT_FOUND"));
        }
    }
}
