//! The calls of `pi version`. A version is empty if the server is too old to report it.

use pi_client::{CallOptions, regions};
use pi_types::RegionName;

use super::{Freshness, Service, entries};
use crate::failure::Failure;
use crate::settings::Settings;

impl Service {
    /// The gateway's version and regions. Needs no credential, and remembers the cluster's name.
    pub async fn gateway_version(&mut self) -> Result<(String, Vec<RegionName>), Failure> {
        let options = CallOptions { deadline: Some(self.read_timeout), ..CallOptions::default() };
        let answer = self.client.describe_cluster(options).await?;
        self.cluster = answer.cluster;
        Ok((answer.gateway_version, entries(answer.regions)?.into_iter().map(|it| it.name).collect()))
    }

    /// Adds the configured credential, after [`Self::gateway_version`] has found the cluster's name.
    pub fn with_credential(mut self, settings: &Settings) -> Result<Service, Failure> {
        self.client = self.client.with_credential(settings.credential(&self.cluster)?);
        Ok(self)
    }

    /// The version of one node of a region. Needs no leader.
    pub async fn region_version(&self, region: &RegionName) -> Result<String, Failure> {
        let request =
            regions::GetRegionRequest { region: region.to_string(), consistency: Freshness::Stale.wire() };
        Ok(self.client.get_region(request, self.read(region)).await?.version)
    }
}
