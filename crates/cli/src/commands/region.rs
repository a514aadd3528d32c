//! `pi region list` and `pi info`: the regions, and the caller's identity and quota in them.

use clap::Subcommand;
use pi_client::regions::GetRegionResponse;
use pi_client::settings::Side;
use serde_json::{Value, json};

use crate::args::{Format, formats};
use crate::context::Context;
use crate::failure::Result;
use crate::output::Table;
use crate::print::{Envelope, Report};
use crate::session::{Session, region_names};
use crate::{config, print};

/// `pi region …`.
#[derive(Debug, Subcommand)]
pub(crate) enum RegionCommand {
    /// List the regions and whether they are available
    #[command(alias = "get")]
    List {
        /// Output format: json, yaml, name or wide
        #[arg(short = 'o', long, value_name = "FORMAT",
              value_parser = formats([Format::Json, Format::Yaml, Format::Name, Format::Wide]))]
        output: Option<Format>,
    },
}

/// Prints the regions of the cluster. Needs no credential, because new users start here.
pub(super) async fn list(format: Option<Format>, cx: &Context) -> Result {
    let session = Session::anonymous(config::settings(Side::Tenant, cx)?, cx)?;
    session.wait_for_dns().await;
    let cluster = session.describe_cluster().await?;
    let names = region_names(&cluster)?;
    let values = cluster.regions.iter().map(|it| json!({"name": it.name, "available": it.available}));
    let table = Table::new(&cluster.regions)
        .column("NAME", |region| &region.name)
        .column("AVAILABLE", |region| region.available);

    Report::new(Envelope::Key("regions"), values)
        .names(names.iter().map(|name| format!("region/{name}")))
        .text(table.render())
        .print(format, cx)
}

/// Prints region, tenant and quota.
pub(super) async fn info(format: Option<Format>, stale: bool, cx: &Context) -> Result {
    let mut session = Session::open(cx).await?;
    session.offers_stale = !stale;
    let (infos, tally) = session.read_each(async |region| region.describe(stale).await).await;
    if stale && tally.done > 0 {
        cx.note(print::STALE_NOTE);
    }

    let parts = infos.iter().map(|(_, info)| (value(info), text(info)));
    Report::of_regions(&session.targets, parts).print(format, cx)?;
    tally.outcome()
}

fn value(info: &GetRegionResponse) -> Value {
    json!({
        "region": info.region,
        "cluster": info.cluster,
        "tenant": info.tenant,
        "roles": info.roles,
        "resources": {
            "pod": {"used": info.pods_used, "quota": info.pods_quota},
            "secret": {"used": info.secrets_used, "quota": info.secrets_quota},
        },
        "healthy": info.healthy,
        "revision": info.revision,
    })
}

fn text(info: &GetRegionResponse) -> String {
    // Operators and kubelets have no tenant and no quota. 0/0 would look like an exhausted one.
    let tenant = match (info.tenant.as_str(), info.machine.as_str()) {
        ("", "") => "<none> (an operator)".to_owned(),
        ("", machine) => format!("<none> (the kubelet of machine {machine})"),
        (tenant, _) => format!(
            "{tenant}\nResources:  pod: {}/{}, secret: {}/{}",
            info.pods_used, info.pods_quota, info.secrets_used, info.secrets_quota
        ),
    };
    format!("Region:     {}\nTenant:     {tenant}\n", info.region)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_and_kubelets_are_shown_without_quota() {
        let of = |tenant: &str, machine: &str| {
            let (region, tenant, machine) = ("eu".to_owned(), tenant.to_owned(), machine.to_owned());
            text(&GetRegionResponse { region, tenant, machine, ..Default::default() })
        };
        assert_eq!(of("", ""), "Region:     eu\nTenant:     <none> (an operator)\n");
        assert_eq!(of("", "m1"), "Region:     eu\nTenant:     <none> (the kubelet of machine m1)\n");
        let tenants = of("acme", "");
        assert!(tenants.ends_with("Resources:  pod: 0/0, secret: 0/0\n"), "{tenants}");
    }
}
