//! Measures the time from a secret's creation until the real kubelet pulls a waiting pod's image.

use std::time::Duration;

use anyhow::{Result, ensure};
use pi_client::{CallOptions, pods};
use tokio::time::{Instant, sleep, sleep_until};

use super::Times;
use super::stage::{GATEWAY, REGION, Stage};
use crate::kubelet::{self, Kubelet, REGISTRY};

/// How long each pod waits for its secret. A kubelet that polled or backed off would be late for
/// some of them.
const WAITS_MS: [u64; 6] = [0, 300, 1_100, 2_500, 4_200, 8_000];

/// Starts a kubelet and one pod for each of [`WAITS_MS`], then creates their secrets one by one.
pub async fn create_secrets_late(stage: &Stage) -> Result<Times> {
    let kubelet = Kubelet::new("m1".to_owned(), REGION.parse()?, GATEWAY, &stage.dir);
    kubelet.enrol(&stage.operator).await?;
    tokio::select! {
        Err(error) = kubelet.run() => Err(error),
        times = measure(stage, &kubelet) => times,
    }
}

async fn measure(stage: &Stage, kubelet: &Kubelet) -> Result<Times> {
    let pulls = || kubelet.runtime.pulls();
    let name = |wait_ms| format!("after-{wait_ms}");
    for wait_ms in WAITS_MS {
        create_waiting_pod(stage, &name(wait_ms)).await?;
    }

    let waiting_since = Instant::now();
    let mut times = Times::new();
    for (done, wait_ms) in WAITS_MS.into_iter().enumerate() {
        sleep_until(waiting_since + Duration::from_millis(wait_ms)).await;
        ensure!(pulls().len() == done, "a pull started without its secret");

        let name = name(wait_ms);
        let started = Instant::now();
        stage.create_secret(&name, &name).await?;
        while pulls().len() == done {
            sleep(Duration::from_millis(1)).await;
        }
        ensure!(pulls()[done].password == name, "the pull for {name} used another login");
        times.push((format!("create the secret after {wait_ms} ms"), started.elapsed()));
    }
    Ok(times)
}

/// Creates a pod whose pull secret has the same name, and waits until the kubelet reports that the
/// secret is missing.
async fn create_waiting_pod(stage: &Stage, name: &str) -> Result<()> {
    let manifest = kubelet::manifest(name, &format!("{REGISTRY}/{name}:v1"), name);
    let request = pods::CreateRequest { manifest: manifest.to_string(), ..Default::default() };
    stage.tenant.create_pod(request, CallOptions::default()).await?;

    loop {
        let request = pods::GetRequest { name: name.to_owned(), ..Default::default() };
        let pod = stage.tenant.get_pod(request, CallOptions::default()).await?.pod.unwrap_or_default();
        if pod.events.iter().any(|event| event.reason == "FailedToRetrieveImagePullSecret") {
            return Ok(());
        }
        sleep(Duration::from_millis(20)).await;
    }
}
