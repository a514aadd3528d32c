//! A tenant that creates and deletes pods, while their secrets are missing, wrong, corrected and
//! deleted.
//!
//! Each pod has an image of its own. Images and passwords both contain the path of their secret,
//! `TENANT/NAMESPACE/NAME`, so a pull shows by itself whether it has used the right one.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use pi_client::pods::Pod;
use pi_client::secrets::Secret;
use pi_client::{CallOptions, Client, Error, pods, reason, secrets};
use pi_types::RegionName;
use tokio::time::sleep;

use super::writes::{Change, Writes};
use crate::kubelet::{self, Kubelet, NAME_LABEL, REGISTRY, WRONG};
use crate::operator::client_as;

/// The secrets of every tenant. Equal names in other tenants and namespaces invite a mix-up.
const SLOTS: [Slot; 3] = [
    Slot { namespace: "dev", name: "regcred" },
    Slot { namespace: "prod", name: "regcred" },
    Slot { namespace: "prod", name: "mirror" },
];
/// The number of pods at which a tenant deletes one instead of creating one. Below the quota.
const PODS_MAX: usize = 8;
/// The longest pause between two changes grows by this much with each, which keeps a long world
/// cheap.
const PAUSE_STEP: Duration = Duration::from_millis(80);
/// How long a pod's request follows that of its secret's change. The shortest delays put both into
/// one batch of a kubelet's watch, and the longest let the change be answered first.
const POD_DELAY_MS: Range<u64> = 0..30;
/// The word in a password that the registry accepts.
const RIGHT: &str = "right";

/// The place of a secret, which may not exist.
#[derive(Clone, Copy)]
struct Slot {
    namespace: &'static str,
    name: &'static str,
}

pub(super) struct Tenant {
    name: &'static str,
    pub client: Client,
    pub writes: RefCell<Writes>,
}

/// Whether `password` was ever in the secret that the pod of `image` names.
pub(super) fn is_password_for(image: &str, password: &str) -> bool {
    password.split_once(' ').is_some_and(|(path, _)| image.starts_with(&format!("{REGISTRY}/{path}/")))
}

impl Tenant {
    pub fn new(name: &'static str, gateway: &str, region: &RegionName) -> Result<Self> {
        let client = client_as(&format!("insecure:{name}"), gateway, region)?;
        Ok(Self { name, client, writes: RefCell::default() })
    }

    /// Makes random changes until `is_healed`.
    pub async fn work(&self, kubelets: &[Arc<Kubelet>], is_healed: impl Fn() -> bool) {
        for number in (1..).take_while(|_| !is_healed()) {
            // The rules hold whether or not a change is applied.
            _ = self.change(number, kubelets).await;
            sleep((PAUSE_STEP * number).mul_f64(rand::random())).await;
        }
    }

    async fn change(&self, number: u32, kubelets: &[Arc<Kubelet>]) -> Result<(), Error> {
        let slot = SLOTS[rand::random_range(0..SLOTS.len())];
        if rand::random() {
            return self.change_secret(slot).await;
        }

        // The more pods there are, the more likely one is deleted.
        let name = format!("pod-{number}");
        match self.pods().await?.get(rand::random_range(0..PODS_MAX)) {
            Some(pod) => self.delete_pod(pod).await,
            None if rand::random() => {
                // Half of these pods select one machine.
                let machine = kubelets.get(rand::random_range(0..2 * kubelets.len()));
                self.create_pod(&name, slot, machine.map(Arc::as_ref)).await
            }
            None => self.change_secret_and_create_pod(&name, slot).await,
        }
    }

    async fn change_secret(&self, slot: Slot) -> Result<(), Error> {
        match rand::random_range(0..5) {
            0..2 => self.put_secret(slot, RIGHT).await,
            2..4 => self.put_secret(slot, WRONG).await,
            _ => self.delete_secret(slot).await,
        }
    }

    /// Changes a secret, and immediately creates a pod that names it.
    async fn change_secret_and_create_pod(&self, name: &str, slot: Slot) -> Result<(), Error> {
        let create_pod = async {
            sleep(Duration::from_millis(rand::random_range(POD_DELAY_MS))).await;
            self.create_pod(name, slot, None).await
        };
        let (changed, created) = tokio::join!(self.change_secret(slot), create_pod);
        changed.and(created)
    }

    /// Gives each kubelet a last pod, and corrects the secrets. It may be repeated after an error.
    pub async fn finish(&self, kubelets: &[Arc<Kubelet>]) -> Result<()> {
        // These writes come first, so that the reads below see all changes that were still pending.
        for (kubelet, slot) in kubelets.iter().zip(SLOTS) {
            match self.create_pod(&format!("last-{}", kubelet.name), slot, Some(kubelet)).await {
                Err(error) if error.reason() == Some(reason::POD_EXISTS) => {}
                created => created?,
            }
        }

        // A secret that is right stays untouched, because a change would wake a stuck pod.
        for slot in SLOTS {
            if !self.is_right(slot).await? {
                self.put_secret(slot, RIGHT).await?;
            }
        }
        Ok(())
    }

    pub async fn pods(&self) -> Result<Vec<Pod>, Error> {
        Ok(self.client.list_pods(Default::default(), CallOptions::default()).await?.pods)
    }

    pub async fn secrets(&self) -> Result<Vec<Secret>, Error> {
        Ok(self.client.list(Default::default(), CallOptions::default()).await?.secrets)
    }

    /// The image of one of this tenant's pods.
    pub fn image_of(&self, pod: &Pod) -> String {
        self.image(&pod.namespace, &pod.pull_secrets[0], &pod.name)
    }

    fn path(&self, Slot { namespace, name }: Slot) -> String {
        format!("{}/{namespace}/{name}", self.name)
    }

    fn image(&self, namespace: &str, secret: &str, pod: &str) -> String {
        format!("{REGISTRY}/{}/{namespace}/{secret}/{pod}:v1", self.name)
    }

    async fn create_pod(&self, name: &str, slot: Slot, machine: Option<&Kubelet>) -> Result<(), Error> {
        let image = self.image(slot.namespace, slot.name, name);
        let mut manifest = kubelet::manifest(name, &image, slot.name);
        if let Some(machine) = machine {
            manifest["spec"]["nodeSelector"] = serde_json::json!({ NAME_LABEL: machine.name });
        }

        let (namespace, manifest) = (slot.namespace.into(), manifest.to_string());
        let request = pods::CreateRequest { namespace, manifest, ..Default::default() };
        let created = self.client.create_pod(request, CallOptions::default()).await?;
        self.writes.borrow_mut().note_pod(created.pod.unwrap_or_default().revision, image);
        Ok(())
    }

    async fn delete_pod(&self, pod: &Pod) -> Result<(), Error> {
        let (namespace, name) = (pod.namespace.clone(), pod.name.clone());
        let request = pods::DeleteRequest { namespace, name, ..Default::default() };
        self.client.delete_pod(request, CallOptions::default()).await.map(drop)
    }

    /// Creates or updates a secret, with a new password that contains `word`.
    async fn put_secret(&self, slot: Slot, word: &str) -> Result<(), Error> {
        let Slot { namespace, name } = slot;
        let path = self.path(slot);
        let password = format!("{path} {word} {}", rand::random::<u32>());
        let create = secrets::CreateRequest {
            namespace: namespace.into(),
            name: name.into(),
            payload: kubelet::payload(&password),
            ..Default::default()
        };
        let update = secrets::UpdateRequest {
            namespace: namespace.into(),
            name: name.into(),
            payload: Some(kubelet::payload(&password)),
            ..Default::default()
        };

        let stored = match self.client.update(update, CallOptions::default()).await {
            Err(error) if error.reason() == Some(reason::SECRET_NOT_FOUND) => {
                self.client.create(create, CallOptions::default()).await?.secret
            }
            updated => updated?.secret,
        };
        let change = Change { path, password: Some(password) };
        self.writes.borrow_mut().note_change(stored.unwrap_or_default().revision, change);
        Ok(())
    }

    async fn delete_secret(&self, slot: Slot) -> Result<(), Error> {
        let (namespace, name) = (slot.namespace.into(), slot.name.into());
        let request = secrets::DeleteRequest { namespace, name, ..Default::default() };
        let deleted = self.client.delete(request, CallOptions::default()).await?;
        let change = Change { path: self.path(slot), password: None };
        self.writes.borrow_mut().note_change(deleted.revision, change);
        Ok(())
    }

    async fn is_right(&self, slot: Slot) -> Result<bool, Error> {
        let (namespace, name) = (slot.namespace.into(), slot.name.into());
        let request = secrets::AccessRequest { namespace, name, ..Default::default() };
        match self.client.access(request, CallOptions::default()).await {
            Err(error) if error.reason() == Some(reason::SECRET_NOT_FOUND) => Ok(false),
            answer => Ok(String::from_utf8_lossy(&answer?.payload).contains(RIGHT)),
        }
    }
}
