//! The stages of a region in a company's cluster. Its namespace has a ResourceQuota, a LimitRange
//! and the PodSecurity level `restricted`. The operator administers only that namespace, logs in
//! through a plugin, and has the preferences that kubectl's manual suggests.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::site::{DEPLOY, Site};
use crate::stages::{OBSERVE_FOR, UID};
use crate::{guide, restores};

const NAMESPACE: &str = "/api/v1/namespaces/pi";
const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
const BINDINGS: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings";

/// Enough for two sets of three volumes.
const STORAGE: &str = "120Gi";
/// Enough for three nodes, two gateways and a Job, but not for a fourth node.
const MEMORY: &str = "15Gi";

const KUBERC: &str = r#"apiVersion: kubectl.config.k8s.io/v1beta1
kind: Preference
defaults:
  - {command: apply, options: [{name: server-side, default: "true"}]}
  - {command: delete, options: [{name: interactive, default: "true"}]}
"#;

/// Installs the region, up to the step that forms it. The first attempt has a mistyped image.
pub async fn install(site: &mut Site<'_>) -> Result<()> {
    let kube = &site.cluster.control_plane;
    kube.create_namespace("pi", &[("pod-security.kubernetes.io/enforce", "restricted")]).await?;
    let hard = json!({"requests.storage": STORAGE, "limits.memory": MEMORY, "limits.cpu": "8", "pods": "8"});
    for (kind, spec) in [("resourcequotas", json!({"hard": hard})), ("limitranges", limit_range("4Gi"))] {
        kube.post(&format!("{NAMESPACE}/{kind}"), &json!({"metadata": {"name": "team"}, "spec": spec}))
            .await?;
    }
    await_storage_quota(site, STORAGE).await?;
    log_in(site).await?;

    let image = std::mem::replace(&mut site.values["image"], "localhost/pi-secrets:typo".into());
    site.refused(&guide::block("Install", "--new")?, "ErrImageNeverPull").await?;
    site.values["image"] = image;
    site.deploy().await.map(drop)
}

/// Gives each container the CPU limit that the quota demands, and the chart does not set.
fn limit_range(most_memory: &str) -> Value {
    let (limit, request) = (json!({"cpu": "1"}), json!({"cpu": "10m"}));
    let max = json!({"memory": most_memory});
    json!({"limits": [{"type": "Container", "default": limit, "defaultRequest": request, "max": max}]})
}

/// From now on, the operator's commands act as the namespace's administrator.
async fn log_in(site: &mut Site<'_>) -> Result<()> {
    site.output(
        "kubectl create serviceaccount person
         kubectl create rolebinding person -n pi --clusterrole admin --serviceaccount default:person",
    )
    .await?;

    let kube = &site.cluster.control_plane;
    let version = "client.authentication.k8s.io/v1";
    let token = kube.token("default", "person", &[], 24 * 3600).await?;
    let credential = json!({"apiVersion": version, "kind": "ExecCredential", "status": {"token": token}});
    let plugin = json!({
        "apiVersion": version,
        "command": "echo",
        "args": [credential.to_string()],
        "interactiveMode": "IfAvailable",
    });

    site.output("mkdir -p .kube").await?;
    site.write(".kube/kuberc", KUBERC)?;
    site.kubeconfig = site.path(".kube/config");
    kube.write_kubeconfig(&site.kubeconfig, &json!({"exec": plugin}))?;
    site.refused("kubectl get persistentvolumes", "Forbidden").await.map(drop)
}

/// Restores that cannot succeed, after each of which the same pods must serve.
pub async fn try_hopeless_restores(site: &mut Site<'_>) -> Result<()> {
    let (pods, nodes, removed) = (site.pods(UID).await?, site.nodes.clone(), site.removed.clone());
    site.run(restores::TAKE_BACKUP).await?;
    restores::write_new_ids(site).await?;
    let restore = restores::command()?;

    set_storage_quota(site, "110Gi").await?;
    site.refused(&format!("{restore} --dry-run"), "requests.storage").await?;
    site.refused(&restore, "requests.storage").await?;
    set_storage_quota(site, STORAGE).await?;

    let (kube, range) = (&site.cluster.control_plane, format!("{NAMESPACE}/limitranges/team"));
    kube.patch(&range, &json!({"spec": limit_range("2Gi")})).await?;
    site.refused(&restore, "maximum memory usage per Container").await?;
    kube.patch(&range, &json!({"spec": limit_range("4Gi")})).await?;

    refuse_without_exec(site, &restore).await?;
    interrupt_before_the_hook_runs(site, &restore).await?;

    ensure!(site.pods(UID).await? == pods, "a restore has stopped a node");
    (site.nodes, site.removed) = (nodes, removed);
    site.save()?;
    site.run(DEPLOY).await.map(drop)
}

async fn refuse_without_exec(site: &Site<'_>, restore: &str) -> Result<()> {
    let (kube, name) = (&site.cluster.control_plane, json!({"name": "no-exec"}));
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/exec"], "operations": ["CONNECT"]});
    let policy =
        json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]});
    let binding = json!({"policyName": "no-exec", "validationActions": ["Deny"]});
    kube.post(POLICIES, &json!({"metadata": name, "spec": policy})).await?;
    kube.post(BINDINGS, &json!({"metadata": name, "spec": binding})).await?;

    let exec = format!("kubectl exec -n pi pi-node-{}-0 -- pi-region --version", site.removed[0]);
    site.await_output(&format!("{exec} || true"), "no-exec").await?;
    site.refused(restore, "no-exec").await?;

    kube.delete(&format!("{BINDINGS}/no-exec")).await?;
    site.await_output(&exec, "pi-region").await.map(drop)
}

/// The hook's pod gets a machine only after the operator has given up.
async fn interrupt_before_the_hook_runs(site: &Site<'_>, restore: &str) -> Result<()> {
    let kube = &site.cluster.control_plane;
    kube.patch("/api/v1/nodes/node", &json!({"spec": {"unschedulable": true}})).await?;
    site.refused(&format!("{restore} --wait 10s"), "unschedulable").await?;
    site.interrupt(restore, site.await_output("kubectl get pods -n pi -l app=pi-check", "Pending")).await?;

    kube.patch("/api/v1/nodes/node", &json!({"spec": {"unschedulable": false}})).await?;
    tokio::time::sleep(OBSERVE_FOR).await;
    Ok(())
}

async fn set_storage_quota(site: &Site<'_>, size: &str) -> Result<()> {
    let patch = json!({"spec": {"hard": {"requests.storage": size}}});
    site.cluster.control_plane.patch(&format!("{NAMESPACE}/resourcequotas/team"), &patch).await?;
    await_storage_quota(site, size).await
}

/// Kubernetes enforces a quota's status, which follows its `spec` after a moment.
async fn await_storage_quota(site: &Site<'_>, size: &str) -> Result<()> {
    site.await_output("kubectl get quota team -n pi -o jsonpath={.status.hard}", size).await.map(drop)
}
