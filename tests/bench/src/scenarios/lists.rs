//! The case `lists`: the CPU time of each `list` command of `pi`, and of the servers that answer
//! it, for many items relative to a tenth of them.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pi_client::admin::create_credential_request::Grant;
use pi_client::admin::{KubeletGrant, Role, SetQuotaRequest, TenantGrant};
use pi_client::{CallOptions, nodes, pods, secrets};
use pi_dev::Cluster;
use pi_types::limits::{PODS_QUOTA_MAX, SECRETS_QUOTA_MAX};
use serde_json::json;
use tokio::process::Command;
use tokio::time::Instant;

use super::meter::Cpu;
use super::table::{Round, Table};
use super::tenants::{self, PASSWORD, REGISTRY, concurrently, register_grant};
use super::{Subject, in_rounds, large_and_small, with_a_tenth};
use crate::args::Run;
use crate::commands::TENANT;
use crate::target::REGION;

/// Every item's name begins with this.
const PREFIX: &str = "listed-";

#[derive(Clone, Copy)]
enum Item {
    Secret,
    Pod,
    /// With one credential and a quota.
    Tenant,
    Machine,
}

/// The commands that list each kind of item. The other lists have a few items at most.
const COMMANDS: [(Item, &[&str]); 4] = [
    (Item::Secret, &["secret list"]),
    (Item::Pod, &["pod list"]),
    (Item::Tenant, &["credential list", "get tenants", "get quotas"]),
    (Item::Machine, &["machine list"]),
];

/// Each kind has new clusters, so that no pod is placed on a machine.
pub(super) async fn measure(run: &Run, dir: &Path) -> Result<Vec<Table>> {
    let counts = with_a_tenth(run.scenarios.items);
    let mut tables = Vec::new();
    for (item, commands) in COMMANDS {
        let case = async |subjects: &[Subject], run: &Run| {
            for (subject, count) in subjects.iter().zip(counts) {
                create(&subject.cluster, item, count).await.context("cannot create the items")?;
            }
            let mut tables = Vec::new();
            for command in commands {
                let round =
                    async |index: usize, _| round(&subjects[index], command, counts[index], run).await;
                tables.push(in_rounds(&format!("pi {command}"), subjects, run, round).await?);
            }
            Ok(tables)
        };
        tables.extend(large_and_small(run, dir, |_, _| {}, case).await?);
    }
    Ok(tables)
}

async fn create(cluster: &Cluster, item: Item, count: usize) -> Result<()> {
    let (operator, user) = (cluster.operator(REGION)?, cluster.client(TENANT, REGION).await?);
    let options = CallOptions::default;
    let set_quota = async |tenant: String| {
        let (secrets_max, pods_max) = (Some(SECRETS_QUOTA_MAX), Some(PODS_QUOTA_MAX));
        let request = SetQuotaRequest { tenant, secrets_max, pods_max, ..Default::default() };
        operator.set_quota(request, options()).await
    };
    set_quota(TENANT.to_owned()).await?;

    let create = async |number: usize| {
        let name = format!("{PREFIX}{number}");
        match item {
            Item::Secret => {
                let payload = tenants::payload(REGISTRY, PASSWORD);
                user.create(secrets::CreateRequest { name, payload, ..Default::default() }, options())
                    .await?;
            }
            Item::Pod => {
                let spec = json!({ "containers": [{ "name": "app", "image": format!("{REGISTRY}/app") }] });
                let pod =
                    json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name }, "spec": spec });
                let manifest = pod.to_string();
                user.create_pod(pods::CreateRequest { manifest, ..Default::default() }, options()).await?;
            }
            Item::Tenant => {
                let grant = TenantGrant { tenant: name.clone(), roles: vec![Role::Admin.into()] };
                register_grant(&operator, Grant::Tenant(grant), options()).await?;
                set_quota(name).await?;
            }
            Item::Machine => {
                let grant = Grant::Kubelet(KubeletGrant { node_name: name.clone() });
                let kubelet =
                    operator.with_credential(register_grant(&operator, grant, options()).await?.credential());
                let instance = uuid::Uuid::now_v7().to_string();
                let request =
                    nodes::RegisterRequest { node_name: name, pods_max: 1, instance, ..Default::default() };
                kubelet.register_machine(request, options()).await?;
            }
        }
        Ok(())
    };
    concurrently(count, create).await.map(drop)
}

async fn round(subject: &Subject, arguments: &str, count: usize, run: &Run) -> Result<Round> {
    let mut command = Command::new(subject.programs.join("pi"));
    command.env("PI_CONFIG", subject.cluster.spec().dir.join("config")).args(arguments.split(' '));

    let (began, before) = (Instant::now(), Cpu::read(&subject.cluster)?);
    let mut runs = 0_u32;
    while began.elapsed() < Duration::from_secs_f64(run.seconds) {
        let output = command.output().await.context("cannot start pi")?;
        let listed = String::from_utf8_lossy(&output.stdout).lines().filter(|it| it.contains(PREFIX)).count();
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(listed == count, "`pi {arguments}` shows {listed} of {count} items: {error}");
        runs += 1;
    }
    let cpu_ms = Cpu::read(&subject.cluster)?.ms_per_operation(before, runs.into());

    let mut round = Round::default();
    round.add("items", count as f64);
    round.add("command's CPU ms", cpu_ms.children);
    round.add("servers' CPU ms", cpu_ms.servers());
    Ok(round)
}
