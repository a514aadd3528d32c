//! Where and when a token is valid, whether a client's secret key or an OIDC issuer signed it.

use std::fmt;
use std::str::FromStr;

use pi_types::{ClusterName, RegionName};

/// Maximum clock skew between client and region in either direction, in seconds.
pub(crate) const SKEW_S_MAX: i64 = 30;

/// Where a token is valid: one region of one cluster. Text: `<cluster>/<region>`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Audience {
    /// The cluster.
    pub cluster: ClusterName,
    /// The region; a token for another one is refused.
    pub region: RegionName,
}

/// The text is not a valid audience.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an audience must have the form <cluster>/<region>")]
pub struct InvalidAudience;

impl FromStr for Audience {
    type Err = InvalidAudience;

    fn from_str(text: &str) -> Result<Self, InvalidAudience> {
        let (cluster, region) = text.split_once('/').ok_or(InvalidAudience)?;
        let (Ok(cluster), Ok(region)) = (cluster.parse(), region.parse()) else {
            return Err(InvalidAudience);
        };
        Ok(Self { cluster, region })
    }
}

impl fmt::Display for Audience {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.cluster, self.region)
    }
}
