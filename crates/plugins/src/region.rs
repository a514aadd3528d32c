//! The plugins' calls to a region: finding an image's credential and listing registries.

use std::time::{Duration, Instant};

use pi_client::settings::{Regions, Settings};
use pi_client::{CallOptions, Client, Hidden, secrets};
use pi_types::SecretName;
use pi_types::docker_config::ImageName;

use crate::{Fault, IO_TIMEOUT};

/// The largest page that a region returns.
const PAGE_SIZE: i32 = 500;

/// A client for one region and namespace. All of its calls share one deadline.
pub(crate) struct Region {
    pub(crate) client: Client,
    pub(crate) name: String,
    pub(crate) namespace: String,
    /// The secrets to search. Empty means the whole namespace.
    secrets: Vec<SecretName>,
    deadline: Instant,
}

/// The credential of an image.
pub(crate) struct Found {
    pub(crate) username: String,
    pub(crate) password: Hidden,
    /// Milliseconds since the Unix epoch; `None` if unknown.
    pub(crate) expire_time_ms: Option<i64>,
}

impl Region {
    /// Builds the client. Connects only if the cluster's name has to be discovered.
    pub(crate) async fn of(settings: &Settings) -> Result<Self, Fault> {
        let deadline = Instant::now() + IO_TIMEOUT;
        let Regions::One(name) = settings.regions()? else {
            return Err(Fault::other(
                "several regions are configured, and an image is pulled with the credential of one: name it with \
                 PI_REGION, or in a context of its own: 'pi config set-context NAME --region REGION'",
            ));
        };
        let client = settings.client()?.connect_lazy()?;
        let cluster = client.discover(settings, IO_TIMEOUT).await?.unwrap_or_default().cluster;
        Ok(Self {
            client: client.with_credential(settings.credential(&cluster)?),
            name: name.to_string(),
            namespace: settings.namespace().to_string(),
            secrets: settings.pull_secrets()?,
            deadline,
        })
    }

    /// Call options with the remaining time as the deadline.
    pub(crate) fn call_options(&self) -> CallOptions {
        let left = self.deadline.saturating_duration_since(Instant::now());
        CallOptions { deadline: Some(left.max(Duration::from_millis(1))), ..CallOptions::default() }
    }

    /// Finds the credential for an image or a whole registry.
    pub(crate) async fn find(&self, image: &ImageName) -> Result<Found, Fault> {
        let request = secrets::AccessImageRequest {
            region: self.name.clone(),
            namespace: self.namespace.clone(),
            image: image.to_string(),
            secrets: self.secrets.iter().map(ToString::to_string).collect(),
        };
        let answer = self.client.access_image(request, self.call_options()).await?;
        Ok(Found {
            username: answer.username,
            password: Hidden::new(answer.password),
            expire_time_ms: Some(answer.expire_time_ms).filter(|time| *time != 0),
        })
    }

    /// Lists the secrets' registries as their payloads spell them.
    pub(crate) async fn registries(&self) -> Result<Vec<String>, Fault> {
        let mut request = secrets::ListRequest {
            region: self.name.clone(),
            namespace: self.namespace.clone(),
            page_size: PAGE_SIZE,
            ..secrets::ListRequest::default()
        };
        let mut registries = Vec::new();
        loop {
            let answer = self.client.list(request.clone(), self.call_options()).await?;
            let is_named = |name: &str| self.secrets.iter().any(|it| it.as_str() == name);
            let wanted =
                answer.secrets.into_iter().filter(|it| self.secrets.is_empty() || is_named(&it.name));
            registries.extend(wanted.flat_map(|it| it.registries));
            if answer.next_page_token.is_empty() {
                return Ok(registries);
            }
            request.page_token = answer.next_page_token;
        }
    }
}
