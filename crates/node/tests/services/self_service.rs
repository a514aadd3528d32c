//! A tenant manages its own credentials, and gains no rights by that.

use pi_auth::jwt::Signer;
use pi_proto::admin::v1::create_credential_request::Grant;
use pi_proto::admin::v1::{CreateCredentialRequest, OperatorGrant, Role};
use pi_runtime::time::now_ms;
use tonic::{Code, Status};

use crate::harness::*;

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
        let request = self.1.sign(other.disabled_request(disabled));
        self.0.credentials().set_credential_disabled(request).await.map(drop)
    }

    async fn set_role(&self, other: &Holder, role: Role) -> Result<(), Status> {
        self.0.credentials().set_credential_roles(self.1.sign(other.roles_request(&[role]))).await.map(drop)
    }

    async fn delete(&self, other: &Holder) -> Result<(), Status> {
        self.0.credentials().delete_credential(self.1.sign(other.delete_request())).await.map(drop)
    }
}

#[tokio::test]
async fn only_an_admin_with_the_role_manage_changes_credentials() {
    let node = Harness::start().await;
    let admin = stored(&node, &[Role::Admin], None).await;
    let manager = stored(&node, &[Role::Admin, Role::Manager], None).await;
    let (by_admin, by_manager, new) = (As(&node, &admin), As(&node, &manager), marked());
    let list = async || node.secrets().list(new.sign(list_request())).await.map_err(|it| it.code()).map(drop);

    assert_denied(by_admin.create(new.ci_request(&[Role::Puller], None)).await, "the role \"manage\"");
    assert_denied(by_admin.set_role(&admin, Role::Manager).await, "the role \"manage\"");
    assert_denied(by_admin.delete(&manager).await, "the role \"manage\"");

    by_manager.create(new.ci_request(&[Role::Puller], None)).await.unwrap();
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
    assert_denied(by.create(new.ci_request(&[Role::Writer], expiring(end_ms))).await, "the role write");
    assert_denied(by.create(new.ci_request(&[Role::Admin], expiring(end_ms))).await, "the role admin");
    assert_denied(by.create(new.ci_request(&[Role::Manager], expiring(end_ms))).await, "only an operator");
    assert_denied(by.create(new.ci_request(&[Role::Puller], None)).await, "outlive");
    assert_denied(by.create(new.ci_request(&[Role::Puller], expiring(end_ms + 1))).await, "outlive");
    by.create(new.ci_request(&[Role::Puller], expiring(end_ms))).await.unwrap();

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
        kubelet_grant("m1"),
        Grant::Tenant(tenant_grant("zeta", &[Role::Puller])),
    ] {
        let of = |holder: &Holder| holder.create_request("ci", grant.clone());
        let (own, foreign) = (marked(), Holder::new());
        assert_denied(by.create(of(&own)).await, "only for tenant acme");

        // Whether or not this region has the other credential.
        assert_denied(by.create(foreign.ci_request(&[Role::Admin], None)).await, "not generated for");
        node.create_credential(of(&foreign)).await.unwrap();
        assert_denied(by.create(foreign.ci_request(&[Role::Admin], None)).await, "not generated for");

        for result in [
            by.set_disabled(&foreign, true).await,
            by.set_role(&foreign, Role::Admin).await,
            by.delete(&foreign).await,
        ] {
            assert_eq!(reason(result), "CREDENTIAL_NOT_FOUND");
        }
    }
}
