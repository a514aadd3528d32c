//! The cases `pull` and `second-region`: each operation is a new plugin process, a new connection
//! and a new token.

use std::sync::Arc;

use anyhow::Result;
use pi_client::admin::Role;
use pi_dev::Spec;

use super::generate::closed_loop;
use super::meter::Cpu;
use super::plugin::Plugin;
use super::table::{Round, Table};
use super::tenants::Tenant;
use super::{Subject, in_rounds, window};
use crate::args::Run;
use crate::servers::Variant;

const TENANTS: usize = 16;
/// More than the 500 connections per second that a gateway accepts from one address.
const CREDENTIALS: usize = 512;

/// Gives the large cluster a second region, which the plugin then asks too.
pub(super) fn with_second_region(variant: Variant, spec: &mut Spec) {
    if variant != Variant::Small {
        spec.regions.push("other".parse().expect("a valid label"));
    }
}

pub(super) async fn measure(subjects: &[Subject], run: &Run) -> Result<Vec<Table>> {
    let mut plugins = Vec::new();
    for subject in subjects {
        let tenants = Tenant::create_all(&subject.cluster, TENANTS).await?;
        plugins.push(Arc::new(Plugin::prepare(subject, &run.scenarios, &tenants, CREDENTIALS).await?));
    }
    let round = async |index: usize, _| round(&subjects[index], &plugins[index], run).await;
    Ok(vec![in_rounds("pull", subjects, run, round).await?])
}

async fn round(subject: &Subject, plugin: &Arc<Plugin>, run: &Run) -> Result<Round> {
    let idle = Cpu::idle(&subject.cluster, run.seconds / 2.0).await?;

    let window = window(run);
    let pull = |number| {
        let plugin = Arc::clone(plugin);
        async move { plugin.pull(number).await }
    };
    let pulls = closed_loop(window, run.scenarios.pullers.into(), pull);
    let (tally, cpu) = tokio::try_join!(pulls, Cpu::during(&subject.cluster, window))?;
    let ms = cpu.ms_per_operation(idle, tally.per_second());

    let mut round = Round::default();
    round.require_success("pulls", &tally);
    round.add("regions", subject.cluster.spec().regions.len() as f64);
    round.add("pulls/s", tally.per_second());
    round.add("p50 ms", tally.latency_ms(0.5));
    round.add("p99 ms", tally.latency_ms(0.99));
    round.add("servers' CPU ms/pull", ms.servers());
    round.add("gateway's CPU ms/pull", ms.gateway);
    round.add("nodes' CPU ms/pull", ms.nodes);
    round.add("plugin's CPU ms/pull", ms.children);
    round.add("servers' idle CPU ms/s (subtracted)", idle.servers() * 1_000.0);
    if plugin.role != Role::Puller {
        round.remark("this build does not have the role pull, so the plugin used the role access");
    }
    Ok(round)
}
