//! A region with `pi-kubelet` and a private registry, for tests of pulls.

use pi_client::{CallOptions, Client, pods};
use pi_dev::Spec;
use serde_json::json;

use crate::{Pi, Registry, TestCluster, US, canary, eventually, one_node, request, tenant};

/// The registry's only user.
pub const USER: &str = "bob";

/// The specification's pod, word for word.
pub const EXAMPLE_POD: &str = "\
apiVersion: v1
kind: Pod
metadata:
  name: foo
  namespace: awesomeapps
spec:
  containers:
    - name: foo
      image: janedoe/awesomeapp:v1
  imagePullSecrets:
    - name: myregistrykey
";

/// A registry, a region of one node with a kubelet that trusts the registry, and a tenant.
pub struct Fixture {
    /// The registry.
    pub registry: Registry,
    /// The region.
    pub cluster: TestCluster,
    /// The tenant's name.
    pub tenant: String,
    /// A client of the tenant's admin.
    pub client: Client,
    /// `pi` as the tenant's admin.
    pub pi: Pi,
    /// The password of [`USER`].
    pub password: String,
}

impl Fixture {
    /// Starts the registry and the region.
    pub async fn start(name: &str) -> Self {
        Self::start_with(name, |_| {}).await
    }

    /// Like [`Self::start`], with changes to the cluster.
    pub async fn start_with(name: &str, shape: impl FnOnce(&mut Spec)) -> Self {
        let password = format!("{}{name}", canary::PASSWORD);
        let registry = Registry::start(&[(USER, &password)]).await.unwrap();
        let ca = registry.ca().display().to_string();
        let with_kubelet = |spec: &mut Spec| {
            one_node(spec);
            spec.kubelets = 1;
            spec.kubelet_settings.push(("pull.registry_ca".to_owned(), ca));
            shape(spec);
        };
        let cluster = TestCluster::start(name, with_kubelet).await.unwrap();
        let tenant = tenant(name);
        let client = cluster.client(&tenant, US).await.unwrap();
        let pi = Pi::of(&cluster, &tenant).await.unwrap();
        Self { registry, cluster, tenant, client, pi, password }
    }

    /// Makes [`Self::pi`] [patient](Pi::patient).
    #[must_use]
    pub fn patient(self) -> Self {
        Self { pi: self.pi.patient(), ..self }
    }

    /// Creates a secret of the tenant.
    pub async fn create_secret(&self, name: &str, payload: Vec<u8>) {
        request::store(&self.client, name, payload).await;
    }

    /// A payload for the test registry with this password.
    pub fn payload(&self, password: &str) -> Vec<u8> {
        self.registry.payload(USER, password)
    }

    /// Creates a pod for the tag `v1` of a repository, with these pull secrets.
    pub async fn create_pod(&self, name: &str, repository: &str, secrets: &[&str]) {
        let container = json!({"name": "app", "image": self.registry.reference(repository, "v1")});
        let request = request::create_pod(name, container, secrets);
        self.client.create_pod(request, CallOptions::default()).await.unwrap();
    }

    /// Reads a pod.
    pub async fn pod(&self, name: &str) -> pods::Pod {
        let request = pods::GetRequest { name: name.to_owned(), ..pods::GetRequest::default() };
        self.client.get_pod(request, CallOptions::default()).await.unwrap().pod.unwrap()
    }

    /// Waits until a pod's status has this reason.
    pub async fn becomes(&self, name: &str, reason: &str) -> pods::Pod {
        let look = || async {
            let pod = self.pod(name).await;
            (pod.status.as_ref().unwrap().reason == reason).then_some(pod)
        };
        match eventually(&format!("pod {name} is {reason}"), look).await {
            Ok(pod) => pod,
            Err(error) => panic!("{error}: {:#?}", self.pod(name).await.status),
        }
    }

    /// Waits until the kubelet has pulled the image with this digest.
    pub async fn is_pulled(&self, name: &str, digest: &str) -> pods::Pod {
        let pod = self.becomes(name, "ImagesPulled").await;
        assert_eq!(pod.status.as_ref().unwrap().containers[0].image_id, digest);
        pod
    }
}

/// The reasons of a pod's events, oldest first.
pub fn events(pod: &pods::Pod) -> Vec<&str> {
    pod.events.iter().map(|it| it.reason.as_str()).collect()
}
