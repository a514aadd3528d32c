//! The stages of a region whose seal key is in a KMS. Its plugin runs outside the pods, which mount
//! the socket.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use pi_seal::kms::fake::FakePlugin;
use serde_json::json;

use crate::site::Site;
use crate::stages::OBSERVE_FOR;

/// The sandbox has a `/run` of its own.
const SOCKET_DIR: &str = "/run/kms";
/// The short intervals make a node check its stored seeds every few seconds.
const SETTINGS: &str = "[regions.us-central1.settings.seal]
provider = 'kms-v2'
endpoint = 'unix:///kms/socket'
poll_ms = 1000
poll_failing_ms = 1000
";
const STATUS: &str = "pi cluster status || true";

/// Installs the region, up to the step that forms it.
pub async fn install(site: &mut Site<'_>) -> Result<()> {
    let socket = Path::new(SOCKET_DIR).join("socket");
    fs::create_dir(SOCKET_DIR)?;
    site.kms = Some(FakePlugin::start(&socket));
    fs::set_permissions(socket, Permissions::from_mode(0o666))?;

    // The PodSecurity level `restricted` allows a path of the machine only behind a claim.
    let (size, modes) = (json!({"storage": "1Mi"}), ["ReadWriteMany"]);
    let volume = json!({"capacity": size, "accessModes": modes, "hostPath": {"path": SOCKET_DIR}});
    let claim = json!({"resources": {"requests": size}, "accessModes": modes, "volumeName": "kms"});
    let kube = &site.cluster.control_plane;
    kube.create_namespace("pi", &[]).await?;
    for (path, spec) in [("persistentvolumes", volume), ("namespaces/pi/persistentvolumeclaims", claim)] {
        kube.post(&format!("/api/v1/{path}"), &json!({"metadata": {"name": "kms"}, "spec": spec})).await?;
    }

    site.sections += SETTINGS;
    site.values["node"]["volumes"] = json!([{"name": "kms", "persistentVolumeClaim": {"claimName": "kms"}}]);
    site.values["node"]["volumeMounts"] = json!([{"name": "kms", "mountPath": "/kms"}]);
    site.follow("Install", "--new").await.map(drop)
}

/// The KMS key is replaced under the same id, so only the nodes' memory has the encryption seed.
/// Kubernetes may then evict one node, and the others only after the seed is rotated.
pub async fn evict_while_the_kms_refuses(site: &Site<'_>) -> Result<()> {
    let (first, others) = site.nodes.split_first().context("the region has no node")?;
    site.kms.as_ref().context("the region has no KMS")?.behave(|kms| kms.key_generation += 1);
    site.await_output(STATUS, "KMS_REFUSES_SEED").await?;

    evict(site, *first).await?;
    tokio::time::sleep(OBSERVE_FOR).await;
    site.run(&format!("kubectl get pods -n pi -l app=pi-region; {STATUS}")).await?;
    for id in others {
        site.refused(&eviction(*id), "disruption budget").await?;
    }
    let payload = site.output("pi --config acme.yaml secret get regcred --reveal").await?;
    ensure!(payload.contains("not-a-real-password"), "the payload is lost");

    site.follow("Rotate the encryption seed", "rotate-key").await?;
    for id in others {
        evict(site, *id).await?;
    }
    site.run("kubectl wait pods -n pi -l app=pi-region --for=condition=Ready --timeout 10m").await.map(drop)
}

/// Asks for the eviction until it is granted, as a drain does. Returns when the node runs again.
async fn evict(site: &Site<'_>, id: u64) -> Result<()> {
    let pod = format!("kubectl get pod pi-node-{id}-0 -n pi -o jsonpath=");
    let old = site.output(&format!("{pod}'{{.metadata.uid}}'")).await?;
    site.await_output(&eviction(id), "Success").await?;
    site.await_output(&format!("{pod}'{{.metadata.uid}} {{.status.phase}}' | grep -v {old}"), "Running")
        .await?;
    println!("node {id} was evicted, and runs again");
    Ok(())
}

fn eviction(id: u64) -> String {
    let pod = format!("pi-node-{id}-0");
    let request = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
    format!("kubectl create --raw /api/v1/namespaces/pi/pods/{pod}/eviction -f - <<<'{request}'")
}
