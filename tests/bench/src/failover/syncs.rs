//! Reads from the nodes' metrics how long they took to write and sync log entries.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use pi_dev::Process;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const BUCKET: &str = "pi_region_raft_append_duration_seconds_bucket";

/// A cumulative histogram: the number of syncs that took at most so many milliseconds.
#[derive(Default)]
pub struct Syncs(BTreeMap<u64, u64>);

impl Syncs {
    /// All syncs of these nodes so far.
    pub async fn of(nodes: impl Iterator<Item = &Process>) -> Result<Self> {
        let mut metrics = String::new();
        for node in nodes {
            let mut stream = TcpStream::connect(node.monitor().context("a node serves no metrics")?).await?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
            stream.read_to_string(&mut metrics).await?;
        }
        Self::parse(&metrics)
    }

    fn parse(metrics: &str) -> Result<Self> {
        let bucket = |line: &str| {
            let (_, rest) = line.strip_prefix(BUCKET)?.split_once("le=\"")?;
            let seconds: f64 = rest.split('"').next()?.parse().ok()?;
            Some(((seconds * 1_000.0).round() as u64, rest.rsplit(' ').next()?.parse::<u64>().ok()?))
        };

        let mut syncs = Self::default();
        for (bound_ms, count) in metrics.lines().filter_map(bucket) {
            *syncs.0.entry(bound_ms).or_default() += count;
        }
        ensure!(!syncs.0.is_empty(), "the nodes have no metric {BUCKET}");
        Ok(syncs)
    }

    /// The bucket of the slowest sync after `earlier`, such as "4 to 8 ms". `None` without a sync.
    pub fn slowest_after(&self, earlier: &Self) -> Option<String> {
        let added = |(bound_ms, count): (&u64, &u64)| count - earlier.0.get(bound_ms).unwrap_or(&0);
        let all = self.0.last_key_value().map(added).filter(|all| *all > 0)?;

        let (&upper, _) = self.0.iter().find(|bucket| added(*bucket) == all)?;
        let lower = self.0.range(..upper).next_back().map_or(0, |(bound_ms, _)| *bound_ms);
        Some(if upper == u64::MAX { format!("over {lower} ms") } else { format!("{lower} to {upper} ms") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn syncs(nodes: [[u64; 3]; 2]) -> Syncs {
        let buckets = nodes.into_iter().flat_map(|counts| ["0.001", "0.002", "+Inf"].into_iter().zip(counts));
        let lines = buckets.map(|(bound, count)| format!("{BUCKET}{{node=\"1\",le=\"{bound}\"}} {count}\n"));
        Syncs::parse(&String::from_iter(lines)).expect("buckets")
    }

    #[test]
    fn only_the_syncs_of_the_step_count() {
        let slowest = |later| syncs(later).slowest_after(&syncs([[5, 5, 6], [1, 1, 1]]));
        assert_eq!(slowest([[5, 5, 6], [1, 1, 1]]), None);
        assert_eq!(slowest([[9, 9, 10], [1, 1, 1]]).as_deref(), Some("0 to 1 ms"));
        assert_eq!(slowest([[9, 9, 10], [1, 2, 2]]).as_deref(), Some("1 to 2 ms"));
        assert_eq!(slowest([[9, 9, 10], [1, 1, 2]]).as_deref(), Some("over 2 ms"));
    }
}
