//! Pulls an image: tries each matching credential of the pod's secrets, in Kubernetes' order.
//!
//! **Invariant:** no message contains a credential, or any text from a registry: the registry was
//! sent the credential and may echo it. Only the log names a token server or storage host that
//! cannot be reached.

pub mod cri;
pub mod oci;
mod refused;

use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use oci_spec::distribution::Reference;
use pi_registry::{Refused, reference};
use pi_runtime::time::millis;
use pi_types::docker_config::ImageName;
use pi_types::docker_config::{Entry, Keyring};
use pi_types::pod::PullPolicy;
use pi_types::{Namespace, TenantId};
use zeroize::Zeroizing;

use crate::config::Config;
use crate::plan::{INVALID_IMAGE_NAME, PullFailure, Pulled, SecretPath, Version};
use refused::Login;

/// Maximum number of failures or secrets that a message lists.
const LISTED_MAX: usize = 8;

/// A fetched pull secret. It has no `Debug`, stays in memory, and is wiped when dropped.
pub struct Secret {
    /// The secret's tenant, namespace and name.
    pub key: SecretPath,
    /// The version of the payload.
    pub version: Version,
    /// The `.dockerconfigjson`.
    pub payload: Zeroizing<Vec<u8>>,
}

/// An image that a tenant's pod needs.
pub struct Image {
    tenant: TenantId,
    namespace: Namespace,
    /// As written in the pod's manifest.
    pub name: String,
    reference: Reference,
    policy: PullPolicy,
}

impl Image {
    /// Fails with [`INVALID_IMAGE_NAME`].
    pub fn parse(
        tenant: TenantId,
        namespace: Namespace,
        name: String,
        policy: PullPolicy,
    ) -> Result<Self, PullFailure> {
        match reference::parse(&name) {
            Some(reference) => Ok(Self { tenant, namespace, name, reference, policy }),
            None => {
                let message = format!("invalid image name: {}", ImageName::why_invalid(&name));
                Err(PullFailure { reason: INVALID_IMAGE_NAME, message })
            }
        }
    }
}

/// The two ways to pull.
#[expect(clippy::large_enum_variant, reason = "a kubelet has one puller")]
pub enum Puller {
    /// The kubelet downloads images itself, separately for each tenant and namespace.
    Oci(oci::Oci),
    /// The container runtime pulls. All tenants share its images.
    Cri(cri::Cri),
}

impl Puller {
    pub(crate) async fn new(config: &Config) -> anyhow::Result<Self> {
        if let Some(endpoint) = &config.cri {
            return cri::Cri::new(endpoint).map(Self::Cri);
        }
        let dir = config.data_dir.join("images");
        oci::sweep(&dir).await.with_context(|| format!("cannot clean up {}", dir.display()))?;
        oci::Oci::new(dir, &config.pull).map(Self::Oci)
    }

    /// Looks for an image on this machine, by name or digest. It does not check the namespace, so
    /// use it only for an image that the pod already has.
    pub async fn find(&self, tenant: &TenantId, image: &str) -> Option<Pulled> {
        match self {
            Self::Oci(oci) => oci.find(tenant, image).await,
            Self::Cri(cri) => cri.find(image).await,
        }
    }

    /// Returns the local image if the pull policy accepts it, and `None` if it must be pulled.
    pub async fn present(&self, image: &Image) -> Result<Option<Pulled>, PullFailure> {
        let Image { namespace, name, policy, .. } = image;
        let found = match self {
            Self::Oci(oci) if *policy != PullPolicy::Always => oci.find_usable(image).await,
            _ => None,
        };
        if found.is_some() || *policy != PullPolicy::Never {
            return Ok(found);
        }
        let message = match self {
            Self::Oci(_) => format!(
                "Container image \"{name}\" is not present with pull policy of Never. A private image must \
                 first be pulled by a pod of namespace {namespace}"
            ),
            Self::Cri(_) => {
                "`imagePullPolicy: Never` is not supported when pi-kubelet pulls through a container \
                 runtime. The runtime's cache may hold other tenants' images, so the registry must \
                 authorize every pod. Use `IfNotPresent`"
                    .to_owned()
            }
        };
        Err(PullFailure { reason: "ErrImageNeverPull", message })
    }

    /// Pulls an image unless it is present. `missing` counts the pod's secrets that `secrets`
    /// lacks.
    pub async fn pull(
        &self,
        image: &Image,
        secrets: &[Arc<Secret>],
        missing: usize,
    ) -> Result<Pulled, PullFailure> {
        // Another pod's pull may have brought the image while this one waited.
        if let Some(present) = self.present(image).await? {
            return Ok(present);
        }

        let Image { tenant, name, reference, .. } = image;
        let started = Instant::now();
        let timed = |pulled| Pulled { took_ms: Some(millis(started.elapsed())), ..pulled };
        let keyring =
            Keyring::parse(secrets.iter().map(|secret| secret.payload.as_slice())).map_err(|_| {
                PullFailure::new("one of the pod's pull secrets is not a valid .dockerconfigjson")
            })?;

        // A payload's entries are matched against the full name: `nginx` is on Docker Hub.
        let repository = format!("{}/{}", reference.registry(), reference.repository());
        let credentials = keyring.lookup(&repository);
        if credentials.is_empty() {
            return self.attempt(image, None).await.map(timed).map_err(|refused| {
                // If there is a login for another path of the registry, the message names the path.
                let is_known =
                    keyring.entries().any(|entry| entry.expose_registry_key().contains(reference.registry()));
                let server = if is_known { &repository } else { reference.registry() };
                PullFailure::new(Login::anonymous(secrets, missing, server).message(&refused, reference))
            });
        }

        // Try each matching login. Stop at a failure that no login can fix, such as a timeout.
        let mut failures = Vec::new();
        for entry in credentials {
            let refused = match self.attempt(image, Some(entry)).await {
                Ok(pulled) => return Ok(timed(pulled)),
                Err(refused) => refused,
            };
            let registry_key = &entry.shown_registry().unwrap_or_else(|| reference.registry().to_owned());
            tracing::debug!(%tenant, image = name, registry_key, ?refused, "pull attempt failed");
            let mut message = Login::of(&secrets[entry.payload], registry_key).message(&refused, reference);
            // A runtime's error does not show whether the login was sent.
            if matches!((self, &refused), (Self::Oci(_), Refused::Status(401 | 403))) {
                message += ". If the password is a token, check its scopes";
            }
            failures.push(message);
            if matches!(refused, Refused::Failed(_) | Refused::Unreachable { .. }) {
                break;
            }
        }

        // The message goes into the pod's status, whose size is limited.
        failures.dedup();
        if failures.len() > LISTED_MAX {
            let more = failures.split_off(LISTED_MAX).len();
            failures.push(format!("and {more} more"));
        }
        Err(PullFailure::new(failures.join("; ")))
    }

    async fn attempt(&self, image: &Image, credential: Option<&Entry>) -> Result<Pulled, Refused> {
        let result = match self {
            Self::Oci(oci) => oci.pull(image, credential).await,
            Self::Cri(cri) => cri.pull(image, credential).await,
        };
        if let Err(Refused::Unreachable { why, address }) = &result {
            let tenant = &image.tenant;
            tracing::warn!(%tenant, image = image.name, address, why, "cannot reach a server of the registry");
        }
        result
    }
}
