//! The cases `tenants` and `regions`: the CPU time of a request in a large cluster, relative to a
//! small one.

use std::sync::Arc;

use anyhow::Result;
use pi_dev::Spec;
use pi_types::limits::CREDENTIALS_MAX;

use super::crowd::{Crowd, Request};
use super::meter::{Cpu, Memory};
use super::table::{Round, Table};
use super::{Subject, clients, in_rounds};
use crate::args::Run;
use crate::servers::Variant;

/// The credentials that `pi-dev` creates: the operator's and one tenant's.
const OTHER_CREDENTIALS: u32 = 2;
const TENANTS_PER_REGION: usize = 64;

pub(super) async fn tenants(subjects: &[Subject], run: &Run) -> Result<Vec<Table>> {
    let large = run.scenarios.tenants;
    let mut crowds = Vec::new();
    for (Subject { cluster, .. }, count) in subjects.iter().zip([large, large / 100]) {
        let count = count.min(CREDENTIALS_MAX - OTHER_CREDENTIALS) as usize;
        crowds.push(Crowd::create(cluster, "crowd", &cluster.spec().regions, count).await?);
    }

    let mut tables = Vec::new();
    for (name, request) in
        [("accesses", Request::Access), ("lookups", Request::Lookup), ("updates", Request::Update)]
    {
        let round = async |index: usize, _| round(&subjects[index], &crowds[index], request, 1, run).await;
        tables.push(in_rounds(&format!("tenants: {name}"), subjects, run, round).await?);
    }
    Ok(tables)
}

/// Every region has one node, so that one machine can run them all.
pub(super) fn with_regions(run: &Run) -> impl Fn(Variant, &mut Spec) {
    |variant, spec| {
        spec.nodes = 1;
        if variant != Variant::Small {
            let name = |number| format!("other-{number}").parse().expect("a valid label");
            spec.regions.extend((1..run.scenarios.regions).map(name));
        }
    }
}

pub(super) async fn regions(subjects: &[Subject], run: &Run) -> Result<Vec<Table>> {
    // Each load has a crowd and a scale for each subject.
    let (mut one, mut all, mut equal) = (Vec::new(), Vec::new(), Vec::new());
    for Subject { cluster, .. } in subjects {
        let regions = &cluster.spec().regions;
        one.push((Crowd::create(cluster, "one", &regions[..1], TENANTS_PER_REGION).await?, 1));

        let everywhere = Crowd::create(cluster, "all", regions, TENANTS_PER_REGION).await?;
        all.push((Arc::clone(&everywhere), 1));
        equal.push((everywhere, regions.len()));
    }

    let mut tables = Vec::new();
    for (name, loads) in [("one", one), ("all", all), ("all, at equal load for each", equal)] {
        let round = async |index: usize, _| {
            let (crowd, scale) = &loads[index];
            round(&subjects[index], crowd, Request::Access, *scale, run).await
        };
        tables.push(in_rounds(&format!("regions: accesses to {name}"), subjects, run, round).await?);
    }
    Ok(tables)
}

/// The CPU time includes what idle servers use, because that too can grow with the size.
async fn round(
    subject: &Subject,
    crowd: &Arc<Crowd>,
    request: Request,
    scale: usize,
    run: &Run,
) -> Result<Round> {
    let (tally, cpu) = crowd.load(&subject.cluster, request, scale, run).await?;
    let cpu_ms = cpu.ms_per_operation(Cpu::default(), tally.per_second());
    let memory = Memory::peak(&subject.cluster, tokio::time::Instant::now()).await?;

    let mut round = Round::default();
    round.require_success("requests", &tally);
    round.add("tenants", crowd.tenants.len() as f64);
    round.add("clients", (scale * clients(run)) as f64);
    round.add("requests/s", tally.per_second());
    round.add("servers' CPU ms", cpu_ms.servers());
    round.add("gateway's CPU ms", cpu_ms.gateway);
    round.add("largest node MB", memory.node);
    Ok(round)
}
