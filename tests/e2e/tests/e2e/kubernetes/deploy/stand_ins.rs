//! Takes the place of the controllers and the kubelet, which the tests' control plane lacks.

use serde_json::{Value, json};

use super::operator::Operator;

/// Before commands, lets the script of [`Operator::answer_exec`] answer each `kubectl exec`.
pub const WITH_EXEC: &str = "PATH=~/bin:$PATH";

impl Operator {
    /// The API's path of a collection or an object in the namespace, such as `pods/NAME`.
    pub fn api(&self, path: &str) -> String {
        format!("/api/v1/namespaces/{}/{path}", self.namespace)
    }

    /// Replaces the ResourceQuota `team` by one with this limit.
    pub async fn set_quota(&self, resource: &str, used: &str, hard: &str) {
        _ = self.kube.delete(&self.api("resourcequotas/team")).await;
        let quota = json!({"metadata": {"name": "team"}, "spec": {"hard": {resource: hard}}});
        self.kube.post(&self.api("resourcequotas"), &quota).await.unwrap();

        let status = json!({"status": {"hard": {resource: hard}, "used": {resource: used}}});
        self.kube.patch(&self.api("resourcequotas/team/status"), &status).await.unwrap();
    }

    /// Creates the pod of a node's StatefulSet, and reports it as running and ready.
    pub async fn start_pod(&self, id: u64) {
        let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/pi-node-{id}", self.namespace);
        let set = self.kube.get(&path).await.unwrap().unwrap();
        let observed = json!({"status": {"observedGeneration": set["metadata"]["generation"]}});
        self.kube.patch(&format!("{path}/status"), &observed).await.unwrap();

        let mut pod = set["spec"]["template"].clone();
        pod["metadata"]["name"] = format!("pi-node-{id}-0").into();
        pod["spec"]["volumes"].as_array_mut().unwrap().push(json!({"name": "data", "emptyDir": {}}));
        self.kube.post(&self.api("pods"), &pod).await.unwrap();

        let name = &pod["spec"]["containers"][0]["name"];
        let container = json!({"name": name, "ready": true, "state": {"running": {}}});
        let ready = json!({"type": "Ready", "status": "True"});
        self.set_pod_status(
            id,
            json!({"phase": "Running", "conditions": [ready], "containerStatuses": [container]}),
        )
        .await;
    }

    pub async fn set_pod_status(&self, id: u64, status: Value) {
        let path = self.api(&format!("pods/pi-node-{id}-0/status"));
        self.kube.patch(&path, &json!({"status": status})).await.unwrap();
    }

    /// Writes the kubectl of [`WITH_EXEC`]. `cases` are those of the shell, for the words after
    /// `pi-region`.
    pub async fn answer_exec(&self, cases: &str) {
        self.ok("mkdir -p ~/bin && install /dev/null ~/bin/kubectl").await;
        let script = format!(
            "#!/bin/bash\n[[ \" $* \" == *' exec '* ]] || PATH=${{PATH#*:}} exec kubectl \"$@\"\n\
             words=\"$*\"\ncase ${{words#*-- pi-region }} in\n{cases}\nesac\n"
        );
        std::fs::write(self.in_home("bin/kubectl"), script).unwrap();
    }
}

/// Commands that report, as Kubernetes does, that the object `$OBJECT` gets no pod.
pub const REFUSE_POD: &str = r#"
uid=$(kubectl -n $NS get $OBJECT -o jsonpath={.metadata.uid})
kubectl -n $NS create -f - <<<"{apiVersion: v1, kind: Event, metadata: {generateName: refused-}, type: Warning,
    reason: FailedCreate, message: 'exceeded quota: team', involvedObject: {namespace: $NS, uid: $uid}}"
"#;

/// A case of [`Operator::answer_exec`] in which a node reports whether it has data.
pub fn describes(id: u64, has_joined: bool) -> String {
    let node = json!({"id": id, "region": "us-central1", "has_joined": has_joined, "cas": []});
    format!("describe*) echo '{node}';;")
}
