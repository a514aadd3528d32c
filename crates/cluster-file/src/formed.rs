//! The file `formed/REGION`, which records that a region exists, and which nodes have its data.
//!
//! `pi cluster form` and `apply` write it. With it, `pi-region generate` can compare an edited
//! cluster file with the region without asking the region.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use pi_runtime::files;
use serde::{Deserialize, Serialize};

use crate::Region;

const HEADER: &str = "# This region was formed. While this file exists, `pi cluster form` does not form it again.\n\
                      # `pi cluster apply` updates it. Keep it in Git.\n";

/// The nodes of a formed region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The voters that were last seen. Empty if they are unknown.
    pub voters: Vec<Voter>,
    /// The voters that an unfinished `pi cluster apply` was changing to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub planned: Vec<Voter>,
}

/// A node and its addresses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Voter {
    /// The node's id.
    pub id: u64,
    /// The `host:port` at which gateways reach it.
    pub client_address: String,
    /// The `host:port` at which the other nodes reach it.
    pub raft_address: String,
}

impl Record {
    /// Reads the record at [`Region::formed_record`]. `None` if there is none.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        match files::read_text(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            // Stored data: a directory of 0.4.0 has a sentence instead of TOML, which counts as an
            // empty record.
            read => Ok(Some(toml::from_str(&read?).unwrap_or_default())),
        }
    }

    /// Writes the record atomically, unless it is unchanged.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        if Self::read(path)?.as_ref() == Some(self) {
            return Ok(());
        }
        let text = format!("{HEADER}{}", toml::to_string(self).map_err(io::Error::other)?);
        fs::create_dir_all(files::parent_dir(path))?;
        files::replace(path, text.as_bytes(), &|new| fs::set_permissions(new, Permissions::from_mode(0o644)))
    }

    /// The recorded nodes that the cluster file lacks, or has at other addresses.
    pub fn unlisted(&self, file: &Region) -> Vec<&Voter> {
        let listed = file.voters();
        let mut nodes: Vec<_> =
            self.voters.iter().chain(&self.planned).filter(|it| !listed.contains(it)).collect();
        nodes.sort();
        nodes.dedup();
        nodes
    }

    /// The recorded nodes that the cluster file lacks, but whose addresses gateways need to find
    /// the region. Empty if the file lists most voters: one of those runs whenever the region does.
    pub fn extra_contacts(&self, file: &Region) -> Vec<&Voter> {
        let listed = file.voters();
        let is_found = |set: &[Voter]| {
            set.is_empty() || 2 * set.iter().filter(|it| listed.contains(it)).count() > set.len()
        };
        if is_found(&self.voters) && is_found(&self.planned) { Vec::new() } else { self.unlisted(file) }
    }
}

impl Region {
    /// The voters of a region that matches the cluster file.
    pub fn voters(&self) -> Vec<Voter> {
        let voters = self.nodes.iter().map(|(id, node)| Voter {
            id: *id,
            client_address: node.client_address(),
            raft_address: node.raft_address(),
        });
        voters.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cluster;

    fn region(ids: &[u64]) -> Region {
        let nodes: String = ids.iter().map(|id| format!("nodes.{id} = '[2001:db8::{id}]'\n")).collect();
        let text = format!("name = 'pi'\ngateways = ['a']\n[regions.eu]\n{nodes}");
        Cluster::parse(Path::new("cluster.toml"), &text).unwrap().regions.into_values().next().unwrap()
    }

    #[test]
    fn unlisted_nodes_stay_contacts_only_if_the_region_could_run_on_them_alone() {
        let extra = |planned: &[u64], file: &[u64]| {
            let record = Record { voters: region(&[1, 2, 3]).voters(), planned: region(planned).voters() };
            Vec::from_iter(record.extra_contacts(&region(file)).iter().map(|node| node.id))
        };
        assert!(extra(&[1, 2, 3], &[1, 2, 4]).is_empty());
        assert_eq!(extra(&[1, 2, 3], &[1, 4, 5]), [2, 3]);
        assert_eq!(extra(&[4, 5, 6], &[1, 2, 3]), [4, 5, 6]);
        assert_eq!(extra(&[4, 5, 6], &[7]), [1, 2, 3, 4, 5, 6]);
    }
}
