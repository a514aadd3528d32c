//! The case `waiting`: what a pod and a new machine cost the leader beside many waiting pods.

use anyhow::Result;
use pi_client::admin::KubeletGrant;
use pi_client::admin::create_credential_request::Grant;
use pi_client::{CallOptions, nodes};
use pi_dev::Cluster;

use super::table::{Round, Table};
use super::tenants::register_grant;
use super::user::User;
use super::{Subject, in_rounds, manifests, meter, with_a_tenth};
use crate::args::Run;
use crate::target::REGION;

/// The pods that each round creates and deletes.
const MEASURED: usize = 100;

pub(super) async fn measure(subjects: &[Subject], run: &Run) -> Result<Vec<Table>> {
    let counts = with_a_tenth(run.scenarios.waiting);
    let mut users = Vec::new();
    for (subject, count) in subjects.iter().zip(counts) {
        // The region's first machine changes every pod's reason to wait, so it comes before them.
        entries_for_machine(&subject.cluster, "first".to_owned()).await?;
        let user = User::of_pi(subject, &subject.cluster.gateways()[0]).await?;
        user.run("create -f -", &manifests::pods(count, "waiting")).await?;
        users.push(user);
    }

    let pods = &manifests::pods(MEASURED, "measured");
    let round = async |index: usize, number: usize| {
        let (cluster, user) = (&subjects[index].cluster, &users[index]);
        let create_and_delete = async {
            user.time("create -f -", pods, MEASURED).await?;
            user.time("delete -f -", pods, MEASURED).await.map(drop)
        };
        let cpu_ms = meter::leader_ms(cluster, create_and_delete).await?;
        let entries = entries_for_machine(cluster, format!("machine-{number}")).await?;

        let mut round = Round::default();
        round.add("waiting pods", counts[index] as f64);
        round.add("leader's CPU ms to create and delete a pod", cpu_ms / MEASURED as f64);
        round.add("log entries for a new machine", entries as f64);
        Ok(round)
    };
    Ok(vec![in_rounds("waiting", subjects, run, round).await?])
}

/// Registers a machine that no pod selects, and counts the log entries that follow.
async fn entries_for_machine(cluster: &Cluster, node_name: String) -> Result<u64> {
    let operator = cluster.operator(REGION)?;
    let grant = Grant::Kubelet(KubeletGrant { node_name: node_name.clone() });
    let keys = register_grant(&operator, grant, CallOptions::default()).await?;

    let before = meter::settled_log_index(cluster).await?;
    let instance = uuid::Uuid::now_v7().to_string();
    let request = nodes::RegisterRequest { node_name, pods_max: 1, instance, ..Default::default() };
    operator.with_credential(keys.credential()).register_machine(request, CallOptions::default()).await?;
    Ok(meter::settled_log_index(cluster).await? - before)
}
