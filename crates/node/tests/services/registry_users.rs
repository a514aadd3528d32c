//! The operator's list of the tenants that have a login for one registry.

use pi_proto::admin::v1::tenants_client::TenantsClient;
use pi_proto::admin::v1::{ListRegistryUsersRequest, ListRegistryUsersResponse, RegistryUser};
use pi_proto::secrets::v1::CreateRequest;
use pi_types::limits::LIST_PAGE_MAX;
use tonic::{Code, Request, Status};

use crate::harness::*;

fn request(registry: &str) -> ListRegistryUsersRequest {
    ListRegistryUsersRequest { region: REGION.into(), registry: registry.into(), page_token: String::new() }
}

async fn list(
    node: &Harness,
    request: Request<ListRegistryUsersRequest>,
) -> Result<ListRegistryUsersResponse, Status> {
    Ok(TenantsClient::new(node.channel.clone()).list_registry_users(request).await?.into_inner())
}

/// Returns when the secret was created.
async fn store(node: &Harness, owner: &str, name: &str, server: &str) -> i64 {
    let request = CreateRequest { payload: payload_for(server, "bob", "pw"), ..create_request(name) };
    node.secrets().create(tenant(owner, request)).await.unwrap().into_inner().secret.unwrap().create_time_ms
}

#[tokio::test]
async fn an_operator_counts_each_tenants_secrets_for_a_registry_and_is_audited() {
    let node = Harness::start().await;
    let acme_ms = store(&node, "acme", "whole", "https://R.test:443/v1/").await;
    store(&node, "acme", "part", "r.test/team").await;
    store(&node, "acme", "other", "q.test").await;
    store(&node, "pay", "port", "r.test:5000").await;
    let shop_ms = store(&node, "shop", "pattern", "*.test").await;
    node.update(labels_request("whole", &[("team", "web")])).await.unwrap();

    let user = |tenant: &str, secrets, oldest_change_time_ms| RegistryUser {
        tenant: tenant.into(),
        secrets,
        oldest_change_time_ms,
    };
    let page = list(&node, operator(request("r.test"))).await.unwrap();
    assert_eq!(page.users, [user("acme", 2, acme_ms), user("shop", 1, shop_ms)]);
    assert_eq!(page.next_page_token, "");

    let find = || async { records(&node).into_iter().find(|it| it["action"] == "list_registry_users") };
    let record = wait_for("write the audit record", find, Option::is_some).await.unwrap();
    assert_eq!([&record["principal"], &record["detail"]["registry"]], ["operator:root", "r.test"]);

    assert_forbidden(list(&node, tenant("acme", request("r.test"))).await);
    for wrong in ["", "r.test/team", "*.test", "bob:pw@r.test"] {
        assert_eq!(
            refusal(list(&node, operator(request(wrong))).await).code,
            Code::InvalidArgument,
            "{wrong}"
        );
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_users_of_a_registry_are_complete_over_several_pages_and_batches() {
    let node = Harness::start().await;
    node.set_quota(300).await;
    for number in 0..300 {
        store(&node, "acme", &format!("secret-{number}"), "r.test").await;
    }
    for number in 0..LIST_PAGE_MAX {
        store(&node, &format!("tenant-{number:03}"), "db", "r.test").await;
    }

    let first = list(&node, operator(request("r.test"))).await.unwrap();
    assert_eq!((first.users.len(), first.users[0].secrets), (LIST_PAGE_MAX, 300));

    let next = ListRegistryUsersRequest { page_token: first.next_page_token, ..request("r.test") };
    let last = list(&node, operator(next)).await.unwrap();
    assert_eq!(Vec::from_iter(last.users.iter().map(|user| user.tenant.as_str())), ["tenant-499"]);
    assert_eq!(last.next_page_token, "");
}
