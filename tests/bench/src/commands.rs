//! Measures the cost of a `pi` command: a new process, a connection and one call.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use pi_client::{CallOptions, secrets};
use pi_dev::{Cluster, bin_dir};
use tokio::process::Command;

use crate::proc;
use crate::report::Timed;
use crate::target::{self, REGION};

/// The tenant of the configuration that `pi-dev` writes for `pi`.
pub const TENANT: &str = "acme";
/// Number of listed secrets: a new tenant's quota.
const SECRETS: usize = 8;
/// Number of runs. `/proc` counts CPU time in steps of 10 ms, so the mean is exact to 0.2 ms.
const TIMES: usize = 50;

/// Times repeated runs of `pi secret list`.
pub async fn list(cluster: &Cluster) -> Result<Timed> {
    let client = cluster.client(TENANT, REGION).await?;
    for number in 0..SECRETS {
        let name = format!("listed-{number}");
        let create =
            secrets::CreateRequest { name, payload: target::payload()?, ..secrets::CreateRequest::default() };
        client.create(create, CallOptions::default()).await.context("creating a secret to list")?;
    }
    let mut command = Command::new(bin_dir()?.join("pi"));
    command.env("PI_CONFIG", cluster.spec().dir.join("config")).args(["secret", "list"]);
    let mut timed = Timed::new("pi secret list");
    let before = proc::children_cpu_seconds()?;
    for _ in 0..TIMES {
        let began = Instant::now();
        let output = command
            .output()
            .await
            .context("cannot start pi; build it with: cargo build --workspace --bins")?;
        timed.milliseconds.push(began.elapsed().as_secs_f64() * 1_000.0);
        let listed = String::from_utf8_lossy(&output.stdout).matches("listed-").count();
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success() && listed == SECRETS,
            "pi secret list shows {listed} secrets: {error}"
        );
    }
    timed.cpu_ms = Some((proc::children_cpu_seconds()? - before) * 1_000.0 / TIMES as f64);
    Ok(timed)
}
