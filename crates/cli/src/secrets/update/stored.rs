//! Reads as much of the stored secret as an update needs, and as its caller may read.

use pi_client::reason;
use pi_client::secrets::{Secret, UpdateRequest};
use pi_types::docker_config::{Logins, same_registry};
use zeroize::Zeroizing;

use super::Update;
use super::mode::Mode;
use crate::failure::{Failure, Result};
use crate::session::{Region, required};

/// The secret before the change. Its payload and logins are empty if the payload was not read.
#[derive(Default)]
pub(super) struct OldSecret {
    pub secret: Secret,
    pub payload: Zeroizing<Vec<u8>>,
    pub logins: Logins,
}

impl OldSecret {
    /// The addresses of its logins, which are safe to show.
    pub(super) fn registries(&self) -> Vec<String> {
        if self.logins.is_empty() {
            return self.secret.registries.clone();
        }
        self.logins.iter().map(|login| login.shown()).collect()
    }

    pub(super) fn has_registry(&self, address: &str) -> bool {
        self.logins.find(address).is_some()
            || self.secret.registries.iter().any(|it| same_registry(it, address))
    }

    /// The registries that would lose their login if `new` replaced the whole payload.
    pub(super) fn dropped_by(&self, new: &Logins) -> Vec<String> {
        if self.logins.is_empty() {
            return self.secret.registries.iter().filter(|it| new.find(it).is_none()).cloned().collect();
        }
        self.logins.dropped_by(new).map(|login| login.shown()).collect()
    }
}

impl Update<'_> {
    /// The secret that was read earlier, or else the current one.
    pub(super) async fn read_stored(&self, region: Region<'_>) -> Result<OldSecret> {
        let prefetched = self.prefetched.borrow_mut().remove(region.name);
        if let Some(stored) = prefetched {
            return stored;
        }

        let stored = match self.mode {
            Mode::Date(_) | Mode::Password | Mode::Merge => return self.access(region).await,
            Mode::Edit | Mode::Replace => self.read_if_possible(region).await,
            Mode::Untouched if self.labels.is_none() && self.annotations.is_none() => {
                Ok(OldSecret::default())
            }
            Mode::Untouched => self.read_metadata(region).await,
        };

        // A retry gets the answer of its first attempt, even if the secret was deleted since.
        let is_retry = self.session.settings.request_id().is_some();
        match stored {
            Err(failure) if failure.is(reason::SECRET_NOT_FOUND) && is_retry => Ok(OldSecret::default()),
            stored => stored,
        }
    }

    /// The secret's registries in all regions that answer.
    pub(super) async fn stored_registries(&self) -> Vec<String> {
        let stored = self.session.each_region(async |region| self.read_stored(region).await).await;
        let mut registries = Vec::from_iter(stored.iter().flatten().flat_map(OldSecret::registries));
        registries.sort_unstable();
        registries.dedup();

        self.prefetched.borrow_mut().extend(self.session.targets.regions.iter().cloned().zip(stored));
        registries
    }

    /// Reads the payload, or else the metadata. So an update also repairs a payload that the region
    /// cannot decrypt, unless the update must keep one of its logins.
    async fn read_if_possible(&self, region: Region<'_>) -> Result<OldSecret> {
        if !region.grants("access").await? {
            return self.read_metadata(region).await;
        }
        let failure = match self.access(region).await {
            Err(failure) if !failure.is(reason::SECRET_NOT_FOUND) && !failure.is_outage() => failure,
            answer => return answer,
        };

        let old = self.read_metadata(region).await?;
        let must_keep = self.mode == Mode::Edit && old.secret.registries.len() > 1;
        if must_keep && !failure.is(reason::PERMISSION_DENIED) { Err(failure) } else { Ok(old) }
    }

    /// Reads the metadata through dry runs, because the role `write` cannot get a secret. A dry run
    /// must set something, so one shows the annotations, and a second one the labels.
    async fn read_metadata(&self, region: Region<'_>) -> Result<OldSecret> {
        let mut secret = region.get_as_writer(&self.id).await?;
        if self.labels.is_some() {
            let change = UpdateRequest { annotations: Some(Default::default()), ..UpdateRequest::default() };
            secret.labels =
                required(region.validate_update(&self.id, change).await?.secret, "secret")?.labels;
        }
        Ok(OldSecret { secret, ..OldSecret::default() })
    }

    async fn access(&self, region: Region<'_>) -> Result<OldSecret> {
        let (secret, payload) = region.access(&self.id).await?;
        Ok(OldSecret { secret, logins: logins_of(&payload)?, payload })
    }

    /// Returns `None` without permission.
    pub(super) async fn access_if_allowed(&self, region: Region<'_>) -> Result<Option<OldSecret>> {
        if !region.grants("access").await? {
            return Ok(None);
        }
        match self.access(region).await {
            Err(failure) if failure.is(reason::PERMISSION_DENIED) => Ok(None),
            old => old.map(Some),
        }
    }
}

pub(super) fn logins_of(payload: &[u8]) -> Result<Logins> {
    Logins::parse(payload).map_err(|invalid| Failure::local(invalid.to_string()))
}
