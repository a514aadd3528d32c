//! Measures the time from a secret's creation until the real kubelet pulls a waiting pod's image.
//!
//! The kubelet pulls through a mock container runtime on a real Unix socket. Both ends run on the
//! simulation's thread and the kernel delivers synchronously, so the machine's load has no effect.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use pi_client::{CallOptions, pods};
use pi_kubelet::config::{Config, ENV_PREFIX};
use pi_kubelet::pull::cri::wire::image_service_server::{ImageService, ImageServiceServer};
use pi_kubelet::pull::cri::wire::{
    ImageStatusRequest, ImageStatusResponse, PullImageRequest, PullImageResponse,
};
use pi_runtime::shutdown::Shutdown;
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Request, Response, Status};

use super::Times;
use super::stage::{GATEWAY, REGION, Stage};
use crate::hosts;

const MACHINE: &str = "m1";
/// How long each pod waits for its secret. A kubelet that polled or backed off would be late for
/// some of them.
const WAITS_MS: [u64; 6] = [0, 300, 1_100, 2_500, 4_200, 8_000];

/// Starts a kubelet and one pod for each of [`WAITS_MS`], then creates their secrets one by one.
pub async fn create_secrets_late(stage: &Stage) -> Result<Times> {
    let socket = stage.dir.join("cri.sock");
    let pulls = Runtime::start(&socket)?;
    let config = config(stage, &socket).await?;
    tokio::select! {
        ended = pi_kubelet::run(config, Shutdown::new()) => bail!("the kubelet ended: {ended:?}"),
        times = measure(stage, pulls) => times,
    }
}

async fn measure(stage: &Stage, mut pulls: mpsc::Receiver<String>) -> Result<Times> {
    let name = |wait_ms| format!("after-{wait_ms}");
    for wait_ms in WAITS_MS {
        create_waiting_pod(stage, &name(wait_ms)).await?;
    }

    let waiting_since = Instant::now();
    let mut times = Times::new();
    for wait_ms in WAITS_MS {
        sleep_until(waiting_since + Duration::from_millis(wait_ms)).await;
        ensure!(pulls.is_empty(), "a pull started without its secret");

        let name = name(wait_ms);
        let started = Instant::now();
        stage.create_secret(&name, &name).await?;
        let password = pulls.recv().await.context("the container runtime ended")?;
        ensure!(password == name, "the pull for {name} used another login");
        times.push((format!("create the secret after {wait_ms} ms"), started.elapsed()));
    }
    Ok(times)
}

/// Creates a pod whose pull secret has the same name, and waits until the kubelet reports that the
/// secret is missing.
async fn create_waiting_pod(stage: &Stage, name: &str) -> Result<()> {
    let manifest = serde_json::json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": name },
        "spec": {
            "containers": [{ "name": "app", "image": format!("registry.example.com/{name}:v1") }],
            "imagePullSecrets": [{ "name": name }],
        },
    });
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

/// Creates the kubelet's credential, and a configuration with the default timers.
async fn config(stage: &Stage, socket: &Path) -> Result<Config> {
    let credential = stage.dir.join("kubelet.yaml");
    stage.create_kubelet(MACHINE).await?.write(&credential)?;

    let text = format!(
        "cluster = '{}'\nregion = '{REGION}'\nnode_name = '{MACHINE}'\ngateways = ['{}']\n\
         insecure_plaintext = true\nmonitor_listen = ''\n\
         data_dir = '{}'\ncredential = '{}'\ncri = 'unix://{}'\n",
        hosts::CLUSTER,
        hosts::gateway_address(GATEWAY),
        stage.dir.join("kubelet").display(),
        credential.display(),
        socket.display(),
    );
    let file = Some((Path::new("kubelet.toml"), text.as_str()));
    Ok(pi_runtime::config::from_sources(file, ENV_PREFIX, std::iter::empty(), &[])?)
}

/// A container runtime whose pulls succeed immediately.
struct Runtime {
    passwords: mpsc::Sender<String>,
}

impl Runtime {
    /// Serves on `socket`. The returned channel receives the password of each pull.
    fn start(socket: &Path) -> Result<mpsc::Receiver<String>> {
        let (passwords, pulls) = mpsc::channel(WAITS_MS.len());
        let incoming = futures::stream::unfold(UnixListener::bind(socket)?, |listener| async {
            let accepted = listener.accept().await;
            Some((accepted.map(|(stream, _)| stream), listener))
        });
        let service = ImageServiceServer::new(Self { passwords });
        tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
        Ok(pulls)
    }
}

#[tonic::async_trait]
impl ImageService for Runtime {
    async fn image_status(
        &self,
        _: Request<ImageStatusRequest>,
    ) -> Result<Response<ImageStatusResponse>, Status> {
        Ok(Response::new(ImageStatusResponse::default()))
    }

    async fn pull_image(
        &self,
        request: Request<PullImageRequest>,
    ) -> Result<Response<PullImageResponse>, Status> {
        let password = request.into_inner().auth.unwrap_or_default().password;
        // This fails only after the script has ended.
        _ = self.passwords.send(password).await;
        Ok(Response::new(PullImageResponse { image_ref: "sha256:abc".to_owned() }))
    }
}
