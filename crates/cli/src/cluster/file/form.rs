//! `pi cluster form -f`: *forms* each new region of a cluster file, which means that it bootstraps
//! the region's Raft group from running, empty nodes. An operator runs it once after the first
//! `pi cluster deploy` or Helm installation of a region.
//!
//! A region that has lost all its disks looks like a new one. Forming it again would make clients
//! see an empty region, so this command keeps its own record: one file for each region in
//! `formed/`, beside the cluster file.
//!
//! **Invariant:** a region with such a record, or with `removed` nodes, is formed only with
//! `--again`.

use std::time::{Duration, Instant};

use pi_client::admin::{BootstrapRequest, InspectRegionResponse, Member};
use pi_client::{Client, Error, reason};
use pi_cluster_file::Region;
use pi_types::TenantId;

use super::routes::{self, Need};
use super::{ClusterFile, RESTORE, credentials, record};
use crate::cluster::first_operator;
use crate::cluster::wait::{POLL_EVERY, RetryDeadline};
use crate::context::Context;
use crate::failure::{Failure, Result, Tally};
use crate::session::Session;
use crate::session::fanout::wait_for;

/// How long a new region may take until its status shows no failure.
const SETTLES_WITHIN: Duration = Duration::from_secs(10);

/// Which regions without data are formed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forming {
    /// Those that are not known to have existed.
    New,
    /// Set by `--again`.
    Again,
}

#[derive(Clone, Copy)]
enum Outcome {
    Formed,
    AlreadyFormed,
}

/// Forms each region that is new, and creates the first credentials.
pub(crate) async fn run(
    file: &ClusterFile<'_>,
    forming: Forming,
    tenant: Option<TenantId>,
    cx: &Context,
) -> Result {
    if forming == Forming::Again && cx.global.region.len() != 1 {
        return Err(
            Failure::usage("--again works on one region at a time").advise("Specify it with -r REGION")
        );
    }
    routes::wait_until(Need::Knows, file, cx).await?;
    routes::warn_of_outdated(file, cx).await;

    // A region that fails does not stop the others. In Kubernetes, each formed region also gets the
    // credential with which the Helm chart's Jobs manage it.
    let mut tally = Tally::default();
    let formed = form_each(file, forming, &mut tally, cx).await?;
    let mut registered = Ok(());
    for region in formed.into_iter().filter(|region| region.kubernetes.is_some()) {
        registered = registered.and(credentials::register_jobs(file, region, cx).await);
    }
    registered.and(tally.outcome())?;

    routes::wait_until(Need::Reaches, file, cx).await?;
    match tenant {
        Some(tenant) => credentials::create_admin(file, tenant, cx).await,
        None => Ok(()),
    }
}

/// Returns the regions that are formed afterwards. `tally` counts the failures of the others.
async fn form_each<'f>(
    file: &'f ClusterFile<'_>,
    forming: Forming,
    tally: &mut Tally,
    cx: &Context,
) -> Result<Vec<&'f Region>> {
    let mut formed = Vec::new();
    for region in file.cluster.regions.values() {
        let session = file.open(region, cx).await?;
        let outcome = match evidence_of_forming(file, region) {
            Some(evidence) if forming == Forming::New => confirm(file, region, &evidence, &session).await,
            _ => form(file, region, &session).await,
        };
        let outcome = outcome.map_err(|failure| explain_unknown_operator(failure, file, region));
        let Some(outcome) = tally.record(cx, file.label(region), outcome) else { continue };

        match outcome {
            Outcome::Formed => {
                record::mark_matching(file, region, cx);
                settle(region, &session).await;
                cx.line(format!("region/{} formed", region.name));
            }
            Outcome::AlreadyFormed => {
                if let Ok(status) = session.region(&region.name).inspect().await {
                    file.check_same_cluster(&status, cx)?;
                }
                record::mark_formed(file, region, cx);
                cx.line(format!("region/{} is already formed", region.name));
            }
        }
        formed.push(region);
    }
    Ok(formed)
}

/// Describes the evidence that the region was formed before, if there is any.
fn evidence_of_forming(file: &ClusterFile<'_>, region: &Region) -> Option<String> {
    // If the record's existence cannot be checked, assume that it exists.
    let path = region.formed_record(file.path);
    if path.try_exists().unwrap_or(true) {
        return Some(format!("{} records that it was formed", path.display()));
    }
    (!region.removed.is_empty()).then(|| format!("{} lists removed nodes", file.path.display()))
}

/// Checks that a region that existed still has its data.
async fn confirm(
    file: &ClusterFile<'_>,
    region: &Region,
    evidence: &str,
    session: &Session,
) -> Result<Outcome> {
    let mut retry = RetryDeadline::new(file.wait);
    loop {
        match session.region(&region.name).inspect().await {
            Ok(_) => return Ok(Outcome::AlreadyFormed),
            Err(failure) if failure.is(reason::NOT_BOOTSTRAPPED) => {
                // The node that answered is empty. If nodes that the cluster file no longer lists
                // may have the data, retry, because a gateway may still find them.
                match record::data_elsewhere(file, region) {
                    Some(advice) => retry.pause(&advice).await?,
                    None => break,
                }
            }
            Err(failure) => retry.wait_after(failure, &session.cx).await?,
        }
    }

    Err(Failure::local(format!(
        "region {name} is not new ({evidence}), but the nodes that answer have no data. It was not formed \
         again. {RESTORE}",
        name = region.name
    ))
    .advise(format!(
        "To give up all its secrets and start empty: `pi cluster form -f {} --again -r {name}`",
        file.quoted_path(),
        name = region.name
    )))
}

/// Forms the region as soon as the gateway and all nodes answer. The nodes refuse if one has data.
async fn form(file: &ClusterFile<'_>, region: &Region, session: &Session) -> Result<Outcome> {
    let members = region.nodes.iter().map(|(id, node)| Member {
        id: *id,
        raft_address: node.raft_address(),
        client_address: node.client_address(),
    });
    let request = BootstrapRequest { region: region.name.to_string(), members: members.collect() };

    let servers = format!("the nodes of {}", region.name);
    let mut retry = RetryDeadline::new(file.wait);
    // Set if an attempt's outcome is unknown. "Already bootstrapped" may then be our own success.
    let mut may_have_formed = false;
    loop {
        let sent = async {
            let new = session.region(&region.name);
            first_operator::check(new).await?;
            new.step(Client::bootstrap, request.clone()).await
        };
        let Err(failure) = wait_for(&session.cx, &servers, sent).await else { break };
        match failure.is(reason::ALREADY_BOOTSTRAPPED) {
            true if may_have_formed => break,
            true => return Ok(Outcome::AlreadyFormed),
            false => may_have_formed |= failure.may_have_happened(),
        }

        if let Some(cause) = unreached_by_gateway(&failure) {
            retry.pause(&cause).await?;
            retry.note(format!("waiting: {cause}"), &session.cx);
        } else {
            retry.wait_after(failure, &session.cx).await?;
        }
    }

    Ok(Outcome::Formed)
}

/// The cause and the remedy if the gateway reaches no node. The usual message for that is meant for
/// tenants, and leaves out the addresses that the gateway has tried.
fn unreached_by_gateway(failure: &Failure) -> Option<String> {
    match failure.service()? {
        Error::Unavailable(unavailable) if failure.is(reason::REGION_UNAVAILABLE) => Some(format!(
            "{}. If the nodes are running, open their client ports to the gateways in their firewalls",
            unavailable.cause
        )),
        _ => None,
    }
}

/// Extends the advice for an unknown credential. Only a formed region can register credentials.
/// Until then, its nodes accept only the operator in their own configuration.
fn explain_unknown_operator(failure: Failure, file: &ClusterFile<'_>, region: &Region) -> Failure {
    if !failure.is_unknown_credential() {
        return failure;
    }
    Failure::needs_operator(failure.to_string())
        .advise(format!(
            "\nIf region {} has no data, no credential can be registered there. Its nodes accept only the \
         operator that was in {} when they started. If that operator is enabled, use its credential. If it \
         was disabled, do not use it: replace the configured operator, and restart these nodes",
            region.name,
            file.keys().operator().display()
        ))
        .guide("operating/api-credentials.md")
}

/// Waits a short time for a healthy status, so that the operator's next command works.
async fn settle(region: &Region, session: &Session) {
    let until = Instant::now() + SETTLES_WITHIN;
    let is_healthy = |status: InspectRegionResponse| status.alarms.iter().all(|alarm| alarm.warning);
    while Instant::now() < until && !session.region(&region.name).inspect().await.is_ok_and(is_healthy) {
        tokio::time::sleep(POLL_EVERY).await;
    }
}
