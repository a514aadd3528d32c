//! The annotation in which a copy records which region each login is from, so that every sync, also
//! after a restart, continues where another has stopped. It has nothing derived from a password.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The origins of a copy's logins, by address. A login that no later region has competed for has
/// none, so most copies lack the annotation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origins(pub(super) BTreeMap<String, Origin>);

/// The default is the first region's login, which any rotation may replace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Origin {
    /// The later region that the login is from. `None` for the first region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The time of the latest change in any region that the login accounts for.
    pub time_ms: i64,
}

impl Origins {
    /// A malformed annotation records nothing. Nor does an entry that names `first` as a later
    /// region, which a user has made the first one since.
    pub(super) fn parse(annotation: &str, first: &str) -> Origins {
        let mut origins: Origins = serde_json::from_str(annotation).unwrap_or_default();
        origins.0.retain(|_, origin| origin.region.as_deref() != Some(first));
        origins
    }

    /// `None` if there is nothing to record.
    pub(super) fn annotation(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| serde_json::to_string(self).expect("the keys are strings"))
    }

    /// The address and the region of each login that is from a later region.
    fn borrowed(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter().filter_map(|(address, origin)| Some((address, origin.region.as_ref()?)))
    }

    pub(super) fn has_borrowed(&self) -> bool {
        self.borrowed().next().is_some()
    }

    /// The log's text for a write: `verb`, and the logins that are from later regions.
    pub(crate) fn describe(&self, verb: &str) -> String {
        let logins = self.borrowed().map(|(address, region)| format!(", login for {address} from {region}"));
        verb.to_owned() + &logins.collect::<String>()
    }
}
