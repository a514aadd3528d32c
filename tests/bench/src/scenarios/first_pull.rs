//! The case `first-pull`: the first pull after a restart, beside many secrets in other namespaces.

use std::path::Path;

use anyhow::{Result, anyhow};
use pi_client::{CallOptions, secrets};
use pi_dev::{Cluster, Role};
use tokio::time::Instant;

use super::plugin::Plugin;
use super::table::{Round, Table};
use super::tenants::{self, PASSWORD, REGISTRY, Tenant, concurrently};
use super::{Subject, in_rounds, meter, with_a_tenth};
use crate::args::Run;
use crate::target::REGION;

/// The pulls of each round. Each has its own credential.
const PULLS: [&str; 2] = ["first pull", "second pull"];

pub(super) async fn measure(subjects: &[Subject], run: &Run) -> Result<Vec<Table>> {
    let counts = with_a_tenth(run.scenarios.others);
    let mut plugins = Vec::new();
    for (subject, count) in subjects.iter().zip(counts) {
        let tenants = Tenant::create_all(&subject.cluster, 1).await?;
        concurrently(count, |number| store_elsewhere(&tenants[0], number)).await?;
        plugins.push(Plugin::prepare(subject, &run.scenarios, &tenants, PULLS.len()).await?);
    }

    let round = async |index: usize, _| {
        let cluster = restart(&subjects[index].cluster.spec().dir).await?;
        let mut round = Round::default();
        round.add("secrets in other namespaces", counts[index] as f64);

        for (number, name) in (0..).zip(PULLS) {
            let pull = async {
                let began = Instant::now();
                plugins[index].pull(number).await.map_err(|failure| anyhow!(failure.message))?;
                round.add(format!("{name}: ms"), began.elapsed().as_secs_f64() * 1_000.0);
                Ok(())
            };
            let cpu_ms = meter::leader_ms(&cluster, pull).await?;
            round.add(format!("{name}: leader's CPU ms"), cpu_ms);
        }
        Ok(round)
    };
    Ok(vec![in_rounds("first-pull", subjects, run, round).await?])
}

async fn store_elsewhere(tenant: &Tenant, number: usize) -> Result<()> {
    let request = secrets::CreateRequest {
        namespace: format!("team-{number}"),
        name: "regcred".to_owned(),
        payload: tenants::payload(REGISTRY, PASSWORD),
        ..Default::default()
    };
    tenant.client.create(request, CallOptions::default()).await?;
    Ok(())
}

/// Restarts all nodes, and returns the cluster with their new processes.
async fn restart(dir: &Path) -> Result<Cluster> {
    let mut cluster = Cluster::open(dir)?;
    let nodes = cluster.nodes(REGION);
    for &node in &nodes {
        cluster.kill(Role::Region, REGION, node).await?;
    }
    for &node in &nodes {
        cluster.start(Role::Region, REGION, node)?;
    }

    cluster.ready().await?;
    Ok(cluster)
}
