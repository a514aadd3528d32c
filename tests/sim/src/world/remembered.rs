//! A client that checks what a region remembers since log format 10: the creator of a credential,
//! and the previous password after changes of a login's date.
//!
//! A round ends at its first failed request, because the faults explain that. Only a wrong answer
//! is a violation.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Result, ensure};
use pi_auth::Grant;
use pi_client::admin::create_credential_request::Grant as WireGrant;
use pi_client::secrets::{CreateRequest, ListVersionsRequest, UpdateRequest};
use pi_client::{CallOptions, Client, admin};
use pi_types::RegionName;
use pi_types::docker_config::with_date;
use pi_types::limits::VERSIONS_PER_NAME_MAX;
use tokio::time::sleep;

use crate::coverage::Situation;
use crate::kubelet::payload;
use crate::{hosts, operator};

const SECRET: &str = "dated";

/// Runs one round after the other, each for a new tenant, with a `pause` before each.
pub(super) async fn run(gateway: &str, region: &RegionName, pause: Duration) -> Result<Infallible> {
    let operator = operator::client(gateway, region)?;
    let mut round = 0;
    loop {
        sleep(pause).await;
        round += 1;
        let tenant = format!("remembering-{round}");
        let client = operator::client_as(&format!("insecure:{tenant}"), gateway, region)?;

        let (creator, dates) = tokio::join!(check_creator(&operator, &tenant), check_dates(&client));
        for (checked, situation) in [(creator, Situation::CreatorChecked), (dates, Situation::DatesChecked)] {
            match checked {
                Ok(()) => situation.note(),
                Err(error) if error.is::<pi_client::Error>() => {}
                Err(violation) => return Err(violation),
            }
        }
    }
}

/// A tenant's manager creates a credential, whose record must name that manager.
async fn check_creator(operator: &Client, tenant: &str) -> Result<()> {
    let create = async |caller: &Client, roles: &str, wire_roles: &[admin::Role]| {
        let grant = Grant::Tenant { tenant: tenant.parse()?, roles: roles.parse()? };
        let roles = wire_roles.iter().map(|role| (*role).into()).collect();
        let wire = WireGrant::Tenant(admin::TenantGrant { tenant: tenant.to_owned(), roles });
        operator::create_credential(caller, grant, wire).await
    };
    let manager = create(operator, "pull,manage", &[admin::Role::Puller, admin::Role::Manager]).await?;
    let client = operator.with_credential(manager.credential(hosts::CLUSTER.parse()?));
    let created = create(&client, "pull", &[admin::Role::Puller]).await?;

    let listed = client.list_credentials(Default::default(), CallOptions::default()).await?.credentials;
    let record = listed.iter().find(|it| it.access_key_id == created.access_key.as_str());
    let creator = record.map(|it| it.creator_access_key_id.as_str());
    ensure!(
        creator == Some(manager.access_key.as_str()),
        "a credential of {tenant} names the creator {creator:?}"
    );
    Ok(())
}

/// A password is replaced, and its successor gets more dates than the history has room for.
async fn check_dates(client: &Client) -> Result<()> {
    let create = CreateRequest { name: SECRET.to_owned(), payload: payload("first"), ..Default::default() };
    let first = client.create(create, CallOptions::default()).await?.secret.unwrap_or_default().revision;

    for year in (2200..).take(1 + VERSIONS_PER_NAME_MAX) {
        let dated = with_date(&payload("second"), None, Some(&format!("{year}-01-01T00:00:00Z")));
        let payload = Some(dated.expect("the payload has one login").to_vec());
        let update = UpdateRequest { name: SECRET.to_owned(), payload, ..Default::default() };
        client.update(update, CallOptions::default()).await?;
    }

    let request = ListVersionsRequest { name: SECRET.to_owned(), ..Default::default() };
    let versions = client.list_versions(request, CallOptions::default()).await?.versions;
    let revisions = Vec::from_iter(versions.iter().map(|version| version.revision));
    // A clock that is days ahead lets the first version expire. The history is then not full.
    let is_full = versions.len() > VERSIONS_PER_NAME_MAX;
    ensure!(
        revisions.contains(&first) || !is_full,
        "changes of a date erased revision {first}, and left {revisions:?}"
    );
    Ok(())
}
