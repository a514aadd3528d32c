//! What `pi cluster audit` and `pi-region describe` exchange about audit trails.
//!
//! **Invariant:** a later release only adds fields to a [`Listing`], each with a default, because a
//! machine may have another release than `pi`.

use std::str::FromStr;

use pi_types::{Namespace, RegionName, SecretName, TenantId};
use serde::{Deserialize, Serialize};

/// The line after a trail's last record. `kubectl exec` exits with 0 if its connection breaks, so
/// only this line shows that all records have arrived.
pub const END: &str = "end of the audit trail\n";

/// What one machine, volume or copy has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Listing {
    /// The trails of its present and earlier nodes.
    pub trails: Vec<Trail>,
    /// The heads in those nodes' data.
    pub witnesses: Vec<Witness>,
    /// Each directory or file that could not be read, with the cause.
    pub unreadable: Vec<String>,
    /// Whether the installed node's setting `audit.enabled` is false.
    pub is_turned_off: bool,
}

/// A node's audit trail.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trail {
    /// The node's region.
    pub region: String,
    /// The node's id.
    pub node: u64,
    /// The Raft group of the data that the trail lies in, if any.
    pub group: Option<String>,
    /// Its directory, or a file with its records.
    pub path: String,
    /// The fingerprint of the key with which the node last hashed names.
    pub names: Option<String>,
}

/// The heads that one node's data has of its region's trails.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Witness {
    /// The node's region.
    pub region: String,
    /// The node's id.
    pub node: u64,
    /// The Raft group of the data, if it is known.
    pub group: Option<String>,
    /// Whether the data belongs to the installed node, and not to an earlier one.
    pub is_installed: bool,
    /// One head for each node.
    pub heads: Vec<Head>,
}

/// A line of `pi-region audit heads`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Head {
    /// The node that owns the trail.
    pub node: u64,
    /// The number of a record.
    pub seq: u64,
    /// The hash of that record.
    pub hash: String,
}

/// What to expect of a trail's records, and which of them to print.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// The name of the trail in messages.
    pub name: String,
    /// The node's region.
    pub region: RegionName,
    /// The node's id.
    pub node: u64,
    /// See [`Trail::names`].
    pub names: Option<String>,
    /// The heads that the trail must contain.
    pub heads: Vec<Head>,
    /// `None` prints all records.
    pub secret: Option<Secret>,
}

/// The full name of a secret, written as `TENANT/NAMESPACE/NAME`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Secret {
    /// Its tenant.
    pub tenant: TenantId,
    /// Its namespace.
    pub namespace: Namespace,
    /// Its name.
    pub name: SecretName,
}

/// The result of checking a trail's records.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Verdict {
    /// Whether [`END`] has followed the records.
    pub has_end: bool,
    /// The number of the first record.
    pub first: u64,
    /// The number of the last record.
    pub last: u64,
    /// A line for each fault. `None` if the trail is whole.
    pub damage: Option<String>,
    /// Incidents that a whole trail reports about itself, such as dropped records.
    pub notes: Vec<String>,
    /// Whether one of those incidents has dropped or changed records.
    pub has_loss: bool,
    /// Whether a search for a secret can miss records, because another key has hashed their names.
    pub has_other_key: bool,
}

impl Head {
    /// Reads the lines of `pi-region audit heads`. A login script may have printed other lines.
    pub fn read_all(lines: &str) -> Vec<Self> {
        lines.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }
}

impl FromStr for Secret {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let [tenant, namespace, name] = Vec::from_iter(text.split('/'))[..] else {
            return Err("expected TENANT/NAMESPACE/NAME, such as acme/default/regcred".to_owned());
        };
        Ok(Self {
            tenant: tenant.parse().map_err(|why| format!("the tenant: {why}"))?,
            namespace: namespace.parse().map_err(|why| format!("the namespace: {why}"))?,
            name: name.parse().map_err(|why| format!("the name: {why}"))?,
        })
    }
}
