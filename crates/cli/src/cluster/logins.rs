//! `pi cluster logins`: lists the tenants that have a login for one registry.

use clap::Args;
use pi_client::Client;
use pi_client::admin::{ListRegistryUsersRequest, RegistryUser};
use pi_client::settings::Side;
use pi_types::docker_config::ImageName;
use serde_json::json;

use crate::args::DataOutput;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::output::{Table, timestamp};
use crate::print::{Envelope, Report};
use crate::session::{Asking, Region, Session, all_pages};

/// `pi cluster logins`.
#[derive(Debug, Args)]
pub(crate) struct ClusterLoginsArgs {
    /// The registry, as HOST or HOST:PORT
    #[arg(value_name = "REGISTRY")]
    registry: String,
    #[command(flatten)]
    output: DataOutput,
}

/// Asks all regions, or those of `-r`, as a rotation does.
pub(super) async fn run(args: &ClusterLoginsArgs, cx: &Context) -> Result {
    let registry = ImageName::from_registry(&args.registry)
        .map_err(|_| Failure::usage("invalid REGISTRY: expected HOST or HOST:PORT, without a path"))?;

    let regions = cx.in_regions(cx.global.region.clone());
    let session = Session::open_asking(Asking::EveryGateway, Side::Operator, &regions).await?;
    let (answers, tally) = session.read_each(async |region| users(region, &registry).await).await;
    session.warn_of_further_regions().await;

    let rows = answers.iter().flat_map(|(region, users)| users.iter().map(move |user| (region, user)));
    let table = Table::new(rows.clone())
        .column("REGION", |(region, _)| region)
        .column("TENANT", |(_, user)| &user.tenant)
        .column("SECRETS", |(_, user)| user.secrets)
        .column("OLDEST CHANGE", |(_, user)| timestamp(user.oldest_change_time_ms));
    let values = rows.map(|(region, user)| {
        json!({
            "region": region.as_str(),
            "tenant": user.tenant,
            "secrets": user.secrets,
            "oldestChangeTime": timestamp(user.oldest_change_time_ms),
        })
    });

    Report::new(Envelope::Key("tenants"), values)
        .text(table.render_rows(false))
        .if_empty("No tenant has a login for this registry.", tally)
        .print(args.output.format, cx)?;
    tally.outcome()
}

async fn users(region: Region<'_>, registry: &ImageName) -> Result<Vec<RegistryUser>> {
    all_pages(async |page_token| {
        let registry = registry.host().to_owned();
        let request = ListRegistryUsersRequest { region: region.to_string(), registry, page_token };
        let page = region.read(Client::list_registry_users, request).await?;
        Ok((page.users, page.next_page_token))
    })
    .await
}
