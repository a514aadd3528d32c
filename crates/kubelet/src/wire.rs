//! Converts between the messages of `pi.nodes.v1` and the planner's inputs and reports.

use pi_client::nodes::{self, watch_response::Event};
use pi_types::Uid;
use pi_types::pod::{Manifest, PULL_WITHOUT_SECRETS};

use crate::plan::{Bound, Input, PodKey, Report, SecretPath, Version};

/// Converts a message of the watch. Returns `None` for a keepalive or an invalid message.
pub(crate) fn input(response: nodes::WatchResponse) -> Option<Input> {
    Some(match response.event? {
        Event::Begin(_) => Input::Begin,
        Event::Synced(_) => Input::Synced,
        Event::Progress(_) => return None,
        Event::Pod(it) => Input::Pod(Box::new(bound(it)?)),
        Event::GonePod(it) => Input::Gone(pod_key(&it.tenant, &it.uid)?),
        Event::Secret(it) => {
            let key = secret_path(&it.tenant, &it.namespace, &it.name)?;
            Input::Present(key, Version { uid: it.uid.parse().ok()?, generation: it.generation })
        }
        Event::AbsentSecret(it) => Input::Absent(secret_path(&it.tenant, &it.namespace, &it.name)?),
    })
}

fn pod_key(tenant: &str, uid: &str) -> Option<PodKey> {
    Some(PodKey { tenant: tenant.parse().ok()?, uid: uid.parse().ok()? })
}

fn secret_path(tenant: &str, namespace: &str, name: &str) -> Option<SecretPath> {
    Some(SecretPath {
        tenant: tenant.parse().ok()?,
        namespace: namespace.parse().ok()?,
        name: name.parse().ok()?,
    })
}

fn bound(message: nodes::BoundPod) -> Option<Bound> {
    let tenant = message.tenant;
    let pod = message.pod?;
    let manifest = Manifest::parse(pod.manifest.as_bytes()).ok()?;
    // Use the region's list and not the manifest's, because the region authorizes fetches by it.
    let secrets = pod.pull_secrets.iter().map(|name| secret_path(&tenant, &pod.namespace, name));
    Some(Bound {
        key: pod_key(&tenant, &pod.uid)?,
        namespace: pod.namespace.parse().ok()?,
        name: pod.name.parse().ok()?,
        pull_secrets: secrets.collect::<Option<_>>()?,
        containers: manifest.containers().to_vec(),
        without_secrets: manifest
            .annotations()
            .get(PULL_WITHOUT_SECRETS)
            .is_some_and(|value| value == "true"),
        status: pod.status.unwrap_or_default().into_reported(),
    })
}

/// The request that carries a report of the kubelet run `instance`.
pub(crate) fn report(report: Report, instance: Uid) -> nodes::ReportPodRequest {
    nodes::ReportPodRequest {
        region: String::new(),
        tenant: report.pod.tenant.to_string(),
        namespace: report.namespace.to_string(),
        name: report.name.to_string(),
        uid: report.pod.uid.to_string(),
        status: Some(report.status.into()),
        events: report.events.into_iter().map(Into::into).collect(),
        instance: instance.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: &str = r#"{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"},
        "spec": {"containers": [{"name": "app", "image": "127.0.0.1:5000/app"}],
        "imagePullSecrets": [{"name": "b"}, {"name": "a"}, {"name": "b"}]}}"#;

    /// The secrets that the planner gets for [`MANIFEST`] and this list.
    fn secrets(pull_secrets: Vec<String>) -> Option<Vec<String>> {
        let pod = pi_client::pods::Pod {
            name: "app".into(),
            namespace: "prod".into(),
            uid: Uid::from_bytes([1; 16]).to_string(),
            manifest: MANIFEST.into(),
            pull_secrets,
            ..Default::default()
        };
        let bound = bound(nodes::BoundPod { tenant: "acme".into(), pod: Some(pod) })?;
        Some(bound.pull_secrets.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn pull_secrets_come_from_the_message_and_not_from_the_manifest() {
        assert_eq!(secrets(vec!["z".into(), "c".into()]).unwrap(), ["acme/prod/z", "acme/prod/c"]);
        assert_eq!(secrets(Vec::new()), Some(Vec::new()));
        assert_eq!(secrets(vec!["Not a name".into()]), None);
    }

    #[test]
    fn the_list_that_a_region_stores_has_the_manifests_order_and_no_duplicates() {
        let manifest = Manifest::parse(MANIFEST.as_bytes()).unwrap();
        let stored = manifest.pull_secrets().iter().map(ToString::to_string).collect();
        assert_eq!(secrets(stored).unwrap(), ["acme/prod/b", "acme/prod/a"]);
    }
}
