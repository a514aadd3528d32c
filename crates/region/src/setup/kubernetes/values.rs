//! Writes a region's `values.yaml` for the Helm chart. For example, with shortened texts:
//!
//! ```yaml
//! generated:
//!   region: "us-central1"
//!   namespace: "pi"
//!   caIds: ["3f5c0a9d41e7b268"]
//!   sealSecret: pi-seal-6a627a28815bd41c
//!   sealStages: {"9be72f31":"active"}
//!   formatUntil: {"1":"2027-01-12T09:30:00Z"}
//!   gatewayPort: 7100
//!   clusterFile: |
//!     name = "pi"
//!   gatewayConfig: |
//!     listen = "[::]:7100"
//!   nodes:
//!     "1": |
//!       node_id = 1
//! ```
//!
//! Users keep this file in Git. It is written line by line, so that its bytes do not change with
//! the version of a YAML library.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Result, bail};
use jiff::Timestamp;
use pi_cluster_file::stages::Stage;
use pi_types::terminal::escaped;
use toml::{Table, toml};

use super::secret::Secret;
use super::{GENERATED, Release};
use crate::setup::bundle::{SEAL_FILE, Server};
use crate::setup::stages::Rotated;

/// One level of indentation.
const INDENT: &str = "  ";

impl Release<'_> {
    /// The text of `values.yaml`. `seal` is the Secret with the seal keys, unless a KMS has them.
    pub(super) fn values(
        &self,
        gateway: &Server,
        nodes: &BTreeMap<u64, &Server>,
        seal: Option<&Secret>,
    ) -> Result<String> {
        let mut fields = String::new();
        writeln!(fields, "region: \"{}\"", self.region.name)?;
        writeln!(fields, "namespace: \"{}\"", self.kubernetes.namespace())?;

        let cas = Rotated::Cas.in_files(&gateway.files, Path::new(""))?;
        if cas.0.values().any(|stage| *stage == Stage::Retired) {
            writeln!(fields, "protectCa: true")?;
        }

        // The chart's hook checks an upgrade with these.
        writeln!(fields, "caIds: {}", serde_json::to_string(&Vec::from_iter(cas.0.keys()))?)?;
        if let Some(seal) = seal {
            writeln!(fields, "sealSecret: {}", seal.name)?;
        }
        if let Some(node) = nodes.values().find(|node| node.files.contains_key(SEAL_FILE)) {
            let stages = Rotated::SealKeys.in_files(&node.files, Path::new(""))?;
            writeln!(fields, "sealStages: {}", serde_json::to_string(&stages)?)?;
        }
        // It needs these times only before it removes a node.
        if !self.region.removed.is_empty() {
            writeln!(fields, "formatUntil: {}", serde_json::to_string(&format_times(nodes)?)?)?;
        }

        if let Some(domain) = &self.kubernetes.domain {
            writeln!(fields, "domain: \"{domain}\"")?;
        }
        let others = Vec::from_iter(self.cluster.regions.keys().filter(|name| **name != self.region.name));
        if !others.is_empty() {
            writeln!(fields, "otherRegions: {}", serde_json::to_string(&others)?)?;
        }
        writeln!(fields, "gatewayPort: {}", self.gateway.port)?;

        writeln!(fields, "clusterFile: |\n{}", indented(&self.cluster_file()?))?;
        writeln!(fields, "gatewayConfig: |\n{}", indented(&config_in_pod(gateway)?))?;
        let mut configs = String::new();
        for (id, node) in nodes {
            writeln!(configs, "\"{id}\": |\n{}", indented(&config_in_pod(node)?))?;
        }
        writeln!(fields, "nodes:\n{}", indented(&configs))?;

        Ok(format!("# {GENERATED}\ngenerated:\n{}\n", indented(&fields)))
    }

    /// The part of the cluster file that the chart's Jobs need for `pi cluster rollout`.
    fn cluster_file(&self) -> Result<String> {
        let ids = |ids: Vec<&u64>| ids.into_iter().map(|id| id.cast_signed()).collect::<Vec<_>>();
        let region = toml! {
            nodes = (ids(self.region.nodes.keys().collect()))
            removed = (ids(self.region.removed.iter().collect()))
            kubernetes.namespace = (self.kubernetes.namespace())
        };
        let file = toml! {
            name = (self.cluster.name.as_str())
            gateways = (vec![self.kubernetes.gateway_host().to_string()])
            regions = (Table::from_iter([(self.region.name.to_string(), region.into())]))
        };
        Ok(toml::to_string(&file)?)
    }
}

/// Until when each node may format its volume. A node's pod reads that time from its Secret, which
/// the hook cannot read.
fn format_times(nodes: &BTreeMap<u64, &Server>) -> Result<BTreeMap<u64, String>> {
    let mut times = BTreeMap::new();
    for (id, node) in nodes {
        if let Some(until) = node.format_until {
            times.insert(*id, Timestamp::from_second(until)?.to_string());
        }
    }
    Ok(times)
}

fn config_in_pod(server: &Server) -> Result<String> {
    let config = toml::to_string(&server.config_below(Path::new("/")))?;
    check_for_yaml(&config)?;
    Ok(config)
}

/// TOML leaves some characters unescaped that YAML forbids, or reads as the end of a line.
fn check_for_yaml(config: &str) -> Result<()> {
    let is_unreadable =
        |c| matches!(c, '\u{80}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{fffe}' | '\u{ffff}');
    for line in config.lines() {
        if let Some(found) = line.chars().find(|c| is_unreadable(*c)) {
            bail!(
                "the setting `{}` contains the character U+{:04X}, which Helm cannot read in values.yaml. \
                 Remove that character from the cluster file",
                escaped(line),
                u32::from(found)
            );
        }
    }
    Ok(())
}

/// Indents each line that is not empty by one level, and drops the final newline.
fn indented(text: &str) -> String {
    let mut lines = Vec::new();
    for line in text.lines() {
        lines.push(if line.is_empty() { String::new() } else { format!("{INDENT}{line}") });
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_character_that_ends_a_line_in_yaml_is_refused() {
        let config = |text: &str| toml::to_string(&toml! { filter = (text) }).unwrap();
        check_for_yaml(&config("caf\u{e9}\t\u{7}\n")).unwrap();
        for (text, named) in [("a\u{85}b", "U+0085"), ("a\u{2028}b", "U+2028")] {
            let error = check_for_yaml(&config(text)).unwrap_err().to_string();
            assert!(error.contains("`filter = ") && error.contains(named), "{error}");
        }
    }
}
