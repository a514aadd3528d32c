//! Runs a pod of the chart `pi-sync` as a process, with the arguments, variables, files and service
//! account that the API server has for it.

use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_auth::tls::files;
use pi_dev::bin_dir;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{ControlPlane, Supervised};

/// A pod's template, and a directory with its volumes.
pub struct Pod {
    spec: Value,
    root: TempDir,
}

impl Pod {
    /// Panics unless the template passes the PodSecurity level `restricted`.
    pub async fn new(kube: &ControlPlane, namespace: &str, template: &Value) -> Pod {
        let restricted =
            json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}});
        kube.patch(&format!("/api/v1/namespaces/{namespace}"), &restricted).await.unwrap();
        let mut trial = template.clone();
        trial["metadata"]["name"] = json!("trial");
        kube.post(&format!("/api/v1/namespaces/{namespace}/pods?dryRun=All"), &trial).await.unwrap();

        let pod = Pod { spec: template["spec"].clone(), root: tempfile::tempdir().unwrap() };
        let token = kube.token(namespace, pod.account(), &[], 3600).await.unwrap();
        kube.write_kubeconfig(&pod.path("/kubeconfig"), &json!({"token": token})).unwrap();
        for mount in items(&pod.spec["containers"][0]["volumeMounts"]) {
            let volume = items(&pod.spec["volumes"]).find(|it| it["name"] == mount["name"]).unwrap();
            let dir = pod.path(text(&mount["mountPath"]));
            fs::create_dir_all(&dir).unwrap();
            for source in items(&volume["projected"]["sources"]).chain([volume]) {
                pod.mount(kube, namespace, source, &dir).await;
            }
        }
        pod
    }

    /// The pod of the release `pi-sync` in a namespace.
    pub async fn of_sync(kube: &ControlPlane, namespace: &str) -> Pod {
        let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments/pi-sync");
        Pod::new(kube, namespace, &kube.get(&path).await.unwrap().unwrap()["spec"]["template"]).await
    }

    fn account(&self) -> &str {
        text(&self.spec["serviceAccountName"])
    }

    /// Where a file of the container is.
    pub fn path(&self, inside: &str) -> PathBuf {
        self.root.path().join(inside.trim_start_matches('/'))
    }

    /// Writes the files of a ConfigMap, a Secret or a token.
    async fn mount(&self, kube: &ControlPlane, namespace: &str, source: &Value, dir: &Path) {
        let write = |name: &str, bytes: &[u8]| files::create_private(&dir.join(name), bytes).unwrap();
        let data = async |kind: &str, name: &str| {
            let object = kube.get(&format!("/api/v1/namespaces/{namespace}/{kind}/{name}")).await.unwrap();
            object.unwrap()["data"].as_object().unwrap().clone()
        };

        if let Some(name) = source["configMap"]["name"].as_str() {
            data("configmaps", name).await.iter().for_each(|(key, value)| write(key, text(value).as_bytes()));
        }
        if let Some(name) = source["secret"]["name"].as_str() {
            let data = data("secrets", name).await;
            for item in items(&source["secret"]["items"]) {
                write(text(&item["path"]), &STANDARD.decode(text(&data[text(&item["key"])])).unwrap());
            }
        }
        if let Some(audience) = source["serviceAccountToken"]["audience"].as_str() {
            let token = kube.token(namespace, self.account(), &[audience], 3600).await.unwrap();
            write(text(&source["serviceAccountToken"]["path"]), token.as_bytes());
        }
    }

    /// The container's variables, program and arguments, for `env`.
    pub fn command(&self) -> Vec<String> {
        let container = &self.spec["containers"][0];
        assert_eq!(container["command"], json!(["/usr/bin/pi"]));
        let root = self.root.path().display();
        let outside =
            |word: &str| word.replace("=/", &format!("={root}/")).replace("[::]:7106", "127.0.0.1:0");

        let mut words = vec!["-i".to_owned(), outside("PATH=/usr/bin")];
        let variables =
            items(&container["env"]).map(|it| format!("{}={}", text(&it["name"]), text(&it["value"])));
        words.extend(variables.map(|variable| outside(&variable)));
        words.push(bin_dir().unwrap().join("pi").display().to_string());
        words.extend(items(&container["args"]).map(|arg| outside(text(arg))));
        words
    }

    /// Starts the sync. The pod must outlive it.
    pub fn start_sync(&self) -> Supervised {
        let mut command = self.command();
        command.push(format!("--kubeconfig={}", self.path("/kubeconfig").display()));
        Supervised::start(&self.path("/log"), Path::new("env"), &command).unwrap()
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}
