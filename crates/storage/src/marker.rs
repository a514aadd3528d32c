//! The marker file, which names the node that owns a data directory.
//!
//! `format` writes it last and `open` reads it first. A node never formats automatically: with a
//! wiped disk and its old id it could vote twice in a term, and the region could lose acknowledged
//! writes. So a missing or foreign marker is an error, and a node that lost its data is replaced.

use std::fmt::Display;
use std::path::Path;
use std::str::FromStr;

use pi_raft::GroupId;
use pi_types::{ClusterName, RegionName};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::files::{Layout, is_absent, write_atomically};

/// The layout of the data directory that this build writes and reads.
const FORMAT: u32 = 3;

/// Why a new Raft group is started on a directory's existing data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rebootstrap {
    /// The region's state comes from a backup.
    Restore,
    /// The region's majority is lost, and this node continues without it.
    Recover,
}

/// The owner and identity of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The cluster.
    pub cluster: ClusterName,
    /// The region.
    pub region: RegionName,
    /// The node's id, which is never reused.
    pub node_id: u64,
    /// Chosen randomly for each `format`. Detects a reformatted directory and mixed-up files.
    pub store_uuid: Uuid,
    /// The Raft group that the data belongs to; unknown until the node joins one.
    pub group: GroupId,
    /// Set while a new group is being started on the data: no node may run on it.
    pub rebootstrap: Option<Rebootstrap>,
}

/// The owner that the configuration expects in the marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expect {
    /// The cluster.
    pub cluster: ClusterName,
    /// The region.
    pub region: RegionName,
    /// The node.
    pub node_id: u64,
}

impl Expect {
    /// Expects the given node.
    pub fn new(cluster: &ClusterName, region: &RegionName, node_id: u64) -> Self {
        Expect { cluster: cluster.clone(), region: region.clone(), node_id }
    }
}

/// The marker's file format. It is JSON so that operators can read it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct MarkerJson {
    format: u32,
    cluster: String,
    region: String,
    node_id: u64,
    store_uuid: String,
    group_id: Option<String>,
    /// `Marker::rebootstrap`. The stored name must not change.
    founding: Option<Rebootstrap>,
}

/// Parsed first, so that a newer format is reported as such and not as an unknown field.
#[derive(Deserialize)]
struct Version {
    format: u32,
}

impl Marker {
    /// The marker of a new store, with a fresh store id.
    pub fn new(cluster: &ClusterName, region: &RegionName, node_id: u64) -> Self {
        let cluster = cluster.clone();
        let region = region.clone();
        Self {
            cluster,
            region,
            node_id,
            store_uuid: Uuid::new_v4(),
            group: GroupId::UNKNOWN,
            rebootstrap: None,
        }
    }

    /// Reads a directory's marker without locking it, and compares it with the configuration.
    pub fn check(data_dir: &Path, expect: &Expect) -> Result<Marker> {
        let path = Layout::of(data_dir).marker;
        let unreadable = |why: String| Error::UnreadableMarker { path: path.clone(), why };
        let text = match crate::files::read_small(&path) {
            Err(error) if is_absent(&error) => {
                return Err(Error::NoMarker { path, node_id: expect.node_id, region: expect.region.clone() });
            }
            read => read.map_err(|error| unreadable(error.to_string()))?,
        };

        // Read the version first, because another format may have other fields.
        let not_json = |error: serde_json::Error| unreadable(error.to_string());
        let Version { format } = serde_json::from_slice(&text).map_err(not_json)?;
        if format != FORMAT {
            return Err(Error::Format { path, found: format, read: FORMAT });
        }

        let marker = Self::parse(serde_json::from_slice(&text).map_err(not_json)?).map_err(unreadable)?;
        let fields = [
            ("cluster", marker.cluster.to_string(), expect.cluster.to_string()),
            ("region", marker.region.to_string(), expect.region.to_string()),
            ("node_id", marker.node_id.to_string(), expect.node_id.to_string()),
        ];
        match fields.into_iter().find(|(_, found, expected)| found != expected) {
            Some((field, found, expected)) => Err(Error::ForeignMarker { path, field, found, expected }),
            None => Ok(marker),
        }
    }

    /// The marker of a directory whose owner is unknown. `None` if it has no valid one.
    pub fn find(data_dir: &Path) -> Option<Marker> {
        let text = crate::files::read_small(&Layout::of(data_dir).marker).ok()?;
        Self::parse(serde_json::from_slice(&text).ok()?).ok()
    }

    fn parse(json: MarkerJson) -> Result<Marker, String> {
        fn field<T: FromStr<Err: Display>>(name: &str, text: &str) -> Result<T, String> {
            text.parse().map_err(|error| format!("{name}: {error}"))
        }
        let group = json.group_id.map(|id| field::<Uuid>("group_id", &id)).transpose();
        Ok(Marker {
            cluster: field("cluster", &json.cluster)?,
            region: field("region", &json.region)?,
            node_id: json.node_id,
            store_uuid: field("store_uuid", &json.store_uuid)?,
            group: group?.map_or(GroupId::UNKNOWN, |id| GroupId::from_bytes(id.into_bytes())),
            rebootstrap: json.founding,
        })
    }

    /// Refuses a directory on which a restore or a recovery was interrupted.
    pub(crate) fn check_finished(&self, layout: &Layout) -> Result<()> {
        let work = match self.rebootstrap {
            None => return Ok(()),
            Some(Rebootstrap::Restore) => "restore",
            Some(Rebootstrap::Recover) => "recover",
        };
        Err(Error::Unfinished { path: layout.marker.clone(), work })
    }

    /// Refuses a node that has joined a group. The group of an interrupted restore never ran, so it
    /// does not count.
    pub fn check_not_joined(&self, data_dir: &Path) -> Result<()> {
        if self.group == GroupId::UNKNOWN || self.rebootstrap == Some(Rebootstrap::Restore) {
            return Ok(());
        }
        Err(Error::HoldsNode { path: data_dir.to_owned() })
    }

    /// Writes the marker durably.
    pub(crate) fn write(&self, layout: &Layout) -> Result<()> {
        let json = MarkerJson {
            format: FORMAT,
            cluster: self.cluster.to_string(),
            region: self.region.to_string(),
            node_id: self.node_id,
            store_uuid: self.store_uuid.to_string(),
            group_id: (self.group != GroupId::UNKNOWN).then(|| self.group.to_string()),
            founding: self.rebootstrap,
        };
        let text = serde_json::to_vec_pretty(&json).expect("strings and numbers always serialize");
        write_atomically(&layout.marker, &text)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn expect(node_id: u64) -> Expect {
        Expect { cluster: "c1".parse().unwrap(), region: "eu-west1".parse().unwrap(), node_id }
    }

    fn marker(node_id: u64) -> Marker {
        let Expect { cluster, region, node_id } = expect(node_id);
        Marker::new(&cluster, &region, node_id)
    }

    #[test]
    fn a_marker_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        let mut marker = marker(3);
        marker.write(&Layout::of(dir.path())).unwrap();
        assert_eq!(Marker::check(dir.path(), &expect(3)).unwrap(), marker);
        (marker.group, marker.rebootstrap) = (GroupId::from_bytes([7; 16]), Some(Rebootstrap::Recover));
        marker.write(&Layout::of(dir.path())).unwrap();
        assert_eq!(Marker::check(dir.path(), &expect(3)).unwrap(), marker);
    }

    #[test]
    fn a_foreign_marker_is_refused_with_details_and_a_remedy() {
        let dir = tempfile::tempdir().unwrap();
        marker(3).write(&Layout::of(dir.path())).unwrap();
        let message = Marker::check(dir.path(), &expect(4)).unwrap_err().to_string();
        for part in ["marker.json", "node_id is 3", "configured value is 4", "pi-region init"] {
            assert!(message.contains(part), "{message} lacks {part}");
        }
        let other = Expect { region: "us-central1".parse().unwrap(), ..expect(3) };
        assert!(matches!(
            Marker::check(dir.path(), &other),
            Err(Error::ForeignMarker { field: "region", .. })
        ));
        let other = Expect { cluster: "c2".parse().unwrap(), ..expect(3) };
        assert!(matches!(
            Marker::check(dir.path(), &other),
            Err(Error::ForeignMarker { field: "cluster", .. })
        ));
    }

    #[test]
    fn the_missing_marker_error_warns_against_reusing_the_id() {
        let dir = tempfile::tempdir().unwrap();
        let message = Marker::check(dir.path(), &expect(3)).unwrap_err().to_string();
        for part in ["pi-region init", "its id must not be reused", "pi cluster replace-node 3 -r eu-west1"] {
            assert!(message.contains(part), "{message} lacks {part}");
        }
    }

    #[test]
    fn newer_formats_unknown_fields_and_garbage_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = Layout::of(dir.path()).marker;
        fs::write(&path, r#"{"format":4,"more":"x"}"#).unwrap();
        assert!(matches!(Marker::check(dir.path(), &expect(3)), Err(Error::Format { found: 4, .. })));
        fs::write(&path, r#"{"format":3,"cluster":"c1","region":"r1","node_id":1,"store_uuid":"67e55044-10b1-426f-9247-bb680e5fe0c8","x":1}"#).unwrap();
        assert!(matches!(Marker::check(dir.path(), &expect(3)), Err(Error::UnreadableMarker { .. })));
        fs::write(&path, "").unwrap();
        assert!(matches!(Marker::check(dir.path(), &expect(3)), Err(Error::UnreadableMarker { .. })));
    }
}
