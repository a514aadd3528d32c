//! Measures the disk usage of each node.
//!
//! Usage rises and falls with each flush and each snapshot, so one sample a minute would show
//! the phase of those cycles instead of a trend.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use pi_dev::{Cluster, Role};

use super::{Figure, Trend, polls};
use crate::scenarios::generate::Window;

/// The space of one data directory, in units of 10^6 bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Usage {
    /// The files of state and log, and the reserve.
    data: f64,
    /// RocksDB's write-ahead logs. They grow to a fixed limit and are then deleted.
    write_ahead: f64,
    audit: f64,
}

/// Each node's usage during `window`.
pub(super) async fn measure(cluster: &Cluster, window: Window) -> Vec<Figure> {
    let nodes = cluster.processes().iter().filter(|process| process.role == Role::Region);
    let mut nodes: Vec<_> = nodes.map(|node| (node, Vec::new())).collect();
    for at in polls(window) {
        tokio::time::sleep_until(at).await;
        for (node, seen) in &mut nodes {
            seen.push(Usage::of(&node.dir.join("data")));
        }
    }

    let mut figures = Vec::new();
    for (node, seen) in nodes {
        let mut add = |name: &str, trend: Trend, part: fn(&Usage) -> f64| {
            let value = trend.summarize(seen.iter().map(part));
            figures.push(Figure { name: format!("node {} {name} MB", node.node), value, trend });
        };
        add("data", Trend::Mean, |usage| usage.data);
        add("write-ahead log peak", Trend::Peak, |usage| usage.write_ahead);
        add("audit", Trend::Grows, |usage| usage.audit);
    }
    figures
}

impl Usage {
    fn of(data_dir: &Path) -> Self {
        let mut usage = Self::default();
        visit_files(data_dir, &mut |path, megabytes| {
            if path.starts_with(data_dir.join("audit")) {
                usage.audit += megabytes;
            } else if path.extension().is_some_and(|extension| extension == "log") {
                usage.write_ahead += megabytes;
            } else {
                usage.data += megabytes;
            }
        });
        usage
    }
}

/// Passes each file below `path` and its space, which includes reserved space. A file that its
/// server deletes meanwhile counts as empty.
fn visit_files(path: &Path, visit: &mut dyn FnMut(&Path, f64)) {
    let Ok(entries) = std::fs::read_dir(path) else {
        return visit(path, path.metadata().map_or(0.0, |file| file.blocks() as f64 * 512.0 / 1e6));
    };
    entries.flatten().for_each(|entry| visit_files(&entry.path(), visit));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_file_counts_for_one_part() {
        let dir = tempfile::tempdir().unwrap();
        for (file, megabytes) in [("reserve", 1), ("db/7.sst", 1), ("db/8.log", 3), ("audit/1.log", 4)] {
            let path = dir.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, vec![1; megabytes * 1_000_000]).unwrap();
        }

        let Usage { data, write_ahead, audit } = Usage::of(dir.path());
        assert_eq!([data, write_ahead, audit].map(f64::round), [2.0, 3.0, 4.0]);
    }
}
