//! Flips a bit in a stopped node's files. The node may refuse to start, exit later or never read
//! the bit, but must not give a wrong response. It is then replaced, as the operator docs advise.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use pi_dev::Role;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{Target, replace};

pub(super) async fn fire(target: &mut Target, region: &str) -> Result<String> {
    let node = target.any_node(region)?;
    target.cluster.kill(Role::Region, region, node).await?;
    let data = target.cluster.process(Role::Region, region, node).dir.join("data");
    let mut files = Vec::new();
    collect(&data, &mut files)?;
    files.sort();
    let file = files.choose(&mut target.rng).context("a node has files")?;
    let at = target.rng.random_range(0..fs::metadata(file)?.len());
    let mut byte = [0];
    let open = OpenOptions::new().read(true).write(true).open(file)?;
    open.read_exact_at(&mut byte, at)?;
    byte[0] ^= 1 << target.rng.random_range(0..8);
    open.write_all_at(&byte, at)?;
    target.cluster.start(Role::Region, region, node)?;
    target.hold(Duration::from_secs(2)).await;
    let alive = target.cluster.process(Role::Region, region, node).alive();
    let new = replace::with_new_node(target, region, node).await?;
    let name = file.strip_prefix(&data).unwrap_or(file).display().to_string();
    let then = if alive { "ran on" } else { "had ended" };
    Ok(format!("node {node} had a wrong bit in {name} at {at} and {then}; node {new} took its place"))
}

/// Collects all non-empty files under `dir`.
fn collect(dir: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            collect(&entry.path(), files)?;
        } else if entry.metadata()?.len() > 0 {
            files.push(entry.path());
        }
    }
    Ok(())
}
