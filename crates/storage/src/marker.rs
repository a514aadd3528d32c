//! The marker: a small file that says whose data a directory holds.
//!
//! `format` writes it last and durably, `open` reads it before anything else. A node never formats by itself: a wiped
//! disk under an old node id would vote again in terms it has voted in, and could make the region forget what it
//! acknowledged. So a missing or foreign marker is an error that names the way out, which is always a new node.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use pi_raft::GroupId;
use pi_types::{ClusterName, RegionName};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::Result as StorageResult;
use crate::files::{Layout, write_atomically};

/// The layout of the data directory that this build writes and reads.
pub const FORMAT: u32 = 3;

/// Why a directory is not opened or formatted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No marker: never formatted, wiped, or the wrong path.
    #[error(
        "{path} is missing: this directory holds no node's data. If node {node_id} ran before, what it acknowledged is lost \
         with its disk, and it must not come back under its id: put a new node in its place, `pi cluster replace-node {node_id} \
         -r {region}`. If it is new: `pi-region init --config FILE`"
    )]
    Missing {
        /// The marker file.
        path: PathBuf,
        /// The node that the configuration names.
        node_id: u64,
        /// Its region.
        region: RegionName,
    },
    /// The marker cannot be read.
    #[error("{path} cannot be read ({why}); check the path and its permissions, and do not format over it")]
    Unreadable {
        /// The marker file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// The marker is another's.
    #[error(
        "{path}: {field} is {found}, the configuration says {expected}; point data_dir at this node's own directory, or \
         `pi-region init --config FILE` an empty one for a new node"
    )]
    Mismatch {
        /// The marker file.
        path: PathBuf,
        /// Which of its fields.
        field: &'static str,
        /// What the marker says.
        found: String,
        /// What the configuration says.
        expected: String,
    },
    /// A data directory of another format version.
    #[error(
        "{path}: format version {found}, this build reads {FORMAT}; use the build that wrote it, or upgrade this one"
    )]
    Format {
        /// The marker file.
        path: PathBuf,
        /// The version found.
        found: u32,
    },
    /// A new group was being founded on the directory, and was not finished.
    #[error(
        "{path}: `pi-region {work}` did not finish on this directory, and no node may run on it; {remedy}"
    )]
    Unfinished {
        /// The marker file.
        path: PathBuf,
        /// The command.
        work: Founding,
        /// What to do.
        remedy: &'static str,
    },
    /// `format` was given a directory with something in it.
    #[error(
        "{path} is not empty (it contains {entry}). `pi-region init` and `restore` need an empty directory"
    )]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// The first thing found in it.
        entry: String,
    },
    /// Something beside the marker belongs to another store.
    #[error(
        "{path} belongs to store {found}, the marker names {expected}: files of two data directories are mixed; put a new \
         node in its place (`pi cluster replace-node`, /usr/share/doc/pi-secrets/operating/scaling.md)"
    )]
    Mixed {
        /// What belongs elsewhere.
        path: PathBuf,
        /// The store it names.
        found: String,
        /// The marker's store.
        expected: String,
    },
}

/// Why a new group is founded on a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Founding {
    /// The region's state comes from a backup.
    Restore,
    /// The region's majority is lost, and this node goes on without it.
    Recover,
}

impl Founding {
    fn remedy(self) -> &'static str {
        match self {
            Founding::Restore => "empty the directory and repeat it",
            Founding::Recover => "repeat it",
        }
    }
}

/// The command's name.
impl std::fmt::Display for Founding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Founding::Restore => "restore",
            Founding::Recover => "recover",
        })
    }
}

/// Whose data a directory holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The layout's version, [`FORMAT`].
    pub format: u32,
    /// The cluster.
    pub cluster: ClusterName,
    /// The region.
    pub region: RegionName,
    /// The node, an id that is never used twice.
    pub node_id: u64,
    /// Drawn at `format`: tells two lives of one directory apart, and files that do not belong together.
    pub store_uuid: Uuid,
    /// Which life of the region's group the data belongs to; unknown before the node has joined one.
    pub group: GroupId,
    /// Set while a new group is being founded on the data: no node may run on it.
    pub founding: Option<Founding>,
}

/// What a configuration says the directory must be.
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
    /// What a configuration says.
    pub fn new(cluster: &ClusterName, region: &RegionName, node_id: u64) -> Self {
        Expect { cluster: cluster.clone(), region: region.clone(), node_id }
    }
}

/// The marker as it is written: JSON, for a person to read.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    format: u32,
    cluster: String,
    region: String,
    node_id: u64,
    store_uuid: String,
    group_id: Option<String>,
    founding: Option<Founding>,
}

/// Only the version, to refuse a newer format by name rather than for an unknown field.
#[derive(Deserialize)]
struct Version {
    format: u32,
}

impl Marker {
    /// The marker of a new store, with a fresh store id.
    pub fn new(cluster: &ClusterName, region: &RegionName, node_id: u64) -> Self {
        let (cluster, region) = (cluster.clone(), region.clone());
        let (store_uuid, group) = (Uuid::new_v4(), GroupId::UNKNOWN);
        Marker { format: FORMAT, cluster, region, node_id, store_uuid, group, founding: None }
    }

    /// Reads a directory's marker without locking it. `expect`: whose it should be, for the error when there is none.
    fn read(data_dir: &Path, expect: &Expect) -> Result<Marker, Error> {
        let path = Layout::of(data_dir).marker;
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Error::Missing { path, node_id: expect.node_id, region: expect.region.clone() });
            }
            Err(error) => return Err(Error::Unreadable { path, why: error.to_string() }),
        };
        let unreadable = |why: String| Error::Unreadable { path: path.clone(), why };
        let version: Version =
            serde_json::from_slice(&text).map_err(|error| unreadable(error.to_string()))?;
        if version.format != FORMAT {
            return Err(Error::Format { path, found: version.format });
        }
        let written: Written =
            serde_json::from_slice(&text).map_err(|error| unreadable(error.to_string()))?;
        Ok(Marker {
            format: written.format,
            cluster: written.cluster.parse().map_err(|error| unreadable(format!("cluster: {error}")))?,
            region: written.region.parse().map_err(|error| unreadable(format!("region: {error}")))?,
            node_id: written.node_id,
            store_uuid: written
                .store_uuid
                .parse()
                .map_err(|error| unreadable(format!("store_uuid: {error}")))?,
            group: match written.group_id {
                None => GroupId::UNKNOWN,
                Some(id) => {
                    let id: Uuid = id.parse().map_err(|error| unreadable(format!("group_id: {error}")))?;
                    GroupId::from_bytes(id.into_bytes())
                }
            },
            founding: written.founding,
        })
    }

    /// Reads a directory's marker and compares it with what the configuration says.
    pub fn check(data_dir: &Path, expect: &Expect) -> Result<Marker, Error> {
        let marker = Marker::read(data_dir, expect)?;
        let mismatch = |field, found: String, expected: String| {
            Err(Error::Mismatch { path: Layout::of(data_dir).marker, field, found, expected })
        };
        if marker.cluster != expect.cluster {
            return mismatch("cluster", marker.cluster.to_string(), expect.cluster.to_string());
        }
        if marker.region != expect.region {
            return mismatch("region", marker.region.to_string(), expect.region.to_string());
        }
        if marker.node_id != expect.node_id {
            return mismatch("node_id", marker.node_id.to_string(), expect.node_id.to_string());
        }
        Ok(marker)
    }

    /// Refuses what no node may run on.
    pub(crate) fn check_finished(&self, layout: &Layout) -> Result<(), Error> {
        match self.founding {
            None => Ok(()),
            Some(work) => Err(Error::Unfinished { path: layout.marker.clone(), work, remedy: work.remedy() }),
        }
    }

    /// Writes the marker durably.
    pub(crate) fn write(&self, layout: &Layout) -> StorageResult<()> {
        let written = Written {
            format: self.format,
            cluster: self.cluster.to_string(),
            region: self.region.to_string(),
            node_id: self.node_id,
            store_uuid: self.store_uuid.to_string(),
            group_id: (self.group != GroupId::UNKNOWN).then(|| self.group.to_string()),
            founding: self.founding,
        };
        let text = serde_json::to_vec_pretty(&written).expect("strings and numbers always serialize");
        write_atomically(&layout.marker, &text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expect(node_id: u64) -> Expect {
        Expect { cluster: "c1".parse().unwrap(), region: "eu-west1".parse().unwrap(), node_id }
    }

    fn marker(node_id: u64) -> Marker {
        let Expect { cluster, region, node_id } = expect(node_id);
        Marker::new(&cluster, &region, node_id)
    }

    #[test]
    fn what_was_written_is_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let mut marker = marker(3);
        marker.write(&Layout::of(dir.path())).unwrap();
        assert_eq!(Marker::check(dir.path(), &expect(3)).unwrap(), marker);
        (marker.group, marker.founding) = (GroupId::from_bytes([7; 16]), Some(Founding::Recover));
        marker.write(&Layout::of(dir.path())).unwrap();
        assert_eq!(Marker::check(dir.path(), &expect(3)).unwrap(), marker);
    }

    #[test]
    fn another_nodes_marker_is_refused_with_file_found_expected_and_remedy() {
        let dir = tempfile::tempdir().unwrap();
        marker(3).write(&Layout::of(dir.path())).unwrap();
        let message = Marker::check(dir.path(), &expect(4)).unwrap_err().to_string();
        for part in ["marker.json", "node_id is 3", "says 4", "pi-region init"] {
            assert!(message.contains(part), "{message} lacks {part}");
        }
        let other = Expect { region: "us-central1".parse().unwrap(), ..expect(3) };
        assert!(matches!(Marker::check(dir.path(), &other), Err(Error::Mismatch { field: "region", .. })));
        let other = Expect { cluster: "c2".parse().unwrap(), ..expect(3) };
        assert!(matches!(Marker::check(dir.path(), &other), Err(Error::Mismatch { field: "cluster", .. })));
    }

    #[test]
    fn a_missing_marker_is_never_an_invitation_to_format() {
        let dir = tempfile::tempdir().unwrap();
        let message = Marker::read(dir.path(), &expect(3)).unwrap_err().to_string();
        for part in
            ["pi-region init", "must not come back under its id", "pi cluster replace-node 3 -r eu-west1"]
        {
            assert!(message.contains(part), "{message} lacks {part}");
        }
    }

    #[test]
    fn newer_formats_unknown_fields_and_garbage_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = Layout::of(dir.path()).marker;
        fs::write(&path, r#"{"format":4,"more":"x"}"#).unwrap();
        assert!(matches!(Marker::read(dir.path(), &expect(3)), Err(Error::Format { found: 4, .. })));
        fs::write(&path, r#"{"format":3,"cluster":"c1","region":"r1","node_id":1,"store_uuid":"67e55044-10b1-426f-9247-bb680e5fe0c8","x":1}"#).unwrap();
        assert!(matches!(Marker::read(dir.path(), &expect(3)), Err(Error::Unreadable { .. })));
        fs::write(&path, "").unwrap();
        assert!(matches!(Marker::read(dir.path(), &expect(3)), Err(Error::Unreadable { .. })));
    }
}
