//! Pulls through the machine's container runtime (containerd, CRI-O), with the `ImageService` of
//! the Container Runtime Interface on a Unix socket.
//!
//! All tenants share the runtime's images, so a local image does not prove that a tenant may use
//! it. Therefore every container's image is pulled, and the policy `Never` always fails. The
//! runtime does not download a layer twice.

mod errors;
pub mod wire;

use std::time::Duration;

use pi_registry::Refused;
use pi_types::docker_config::Entry;
use tonic::transport::{Channel, Endpoint};

use super::Image;
use crate::plan::Pulled;
use wire::image_service_client::ImageServiceClient;
use wire::{AuthConfig, ImageSpec, ImageStatusRequest, PullImageRequest};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// A client of a container runtime. Connects on demand, and reconnects after a failure.
pub struct Cri {
    client: ImageServiceClient<Channel>,
}

impl Cri {
    /// `endpoint` is `unix:///absolute/path`. Must be called within a tokio runtime.
    pub fn new(endpoint: &str) -> anyhow::Result<Self> {
        let path = endpoint.strip_prefix("unix://").filter(|path| path.starts_with('/') && path.len() > 1);
        anyhow::ensure!(
            path.is_some(),
            "configuration key `cri`: found `{endpoint}`, expected unix:///absolute/path"
        );
        let channel =
            Endpoint::from_shared(endpoint.to_owned())?.connect_timeout(CONNECT_TIMEOUT).connect_lazy();
        Ok(Self { client: ImageServiceClient::new(channel) })
    }

    pub(super) async fn find(&self, image: &str) -> Option<Pulled> {
        let image = Some(ImageSpec { image: image.to_owned(), ..ImageSpec::default() });
        let mut request = tonic::Request::new(ImageStatusRequest { image, verbose: false });
        request.set_timeout(STATUS_TIMEOUT);
        let found = self.client.clone().image_status(request).await.ok()?.into_inner().image?;
        Some(Pulled { image_id: found.id, bytes: found.size, took_ms: None })
    }

    pub(super) async fn pull(&self, image: &Image, credential: Option<&Entry>) -> Result<Pulled, Refused> {
        let auth = credential.map(|entry| AuthConfig {
            username: entry.username().to_owned(),
            password: entry.password().to_owned(),
            // No server address: containerd would use the credential only for that host, and the
            // runtime's own configuration decides which host serves a registry.
            ..AuthConfig::default()
        });
        let reference = &image.reference;
        let user_specified_image = image.name.clone();
        let spec = ImageSpec { image: reference.whole(), user_specified_image, ..ImageSpec::default() };
        let response = self.client.clone().pull_image(PullImageRequest { image: Some(spec), auth }).await;
        let image_id = response.map_err(|status| errors::refused(&status, reference))?.into_inner().image_ref;
        let bytes = self.find(&image_id).await.map_or(0, |found| found.bytes);
        Ok(Pulled { image_id, bytes, took_ms: None })
    }
}
