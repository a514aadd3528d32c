//! Finds the blocks of the chart's guides, by a heading and a text that the block contains.
//!
//! Name both by a literal or a constant: `xtask/tests/tidy` checks that the blocks exist.

use std::fs;

use anyhow::{Context as _, Result, bail};
use pi_test_report::markdown;

const PAGES: [&str; 12] = [
    "docs/operating/kubernetes.md",
    "docs/operating/kubernetes-backups.md",
    "docs/operating/kubernetes-failures.md",
    "docs/operating/kubernetes-gitops.md",
    "docs/operating/kubernetes-regions.md",
    "docs/operating/audit.md",
    "docs/operating/backups.md",
    "docs/operating/keys-and-certificates.md",
    "docs/operating/regions.md",
    "docs/operating/sealing.md",
    "docs/reference/helm.md",
    "docs/reference/outside-ca.md",
];

/// The first block below this `##` heading that contains `text`. It loses the indentation of a
/// list.
pub fn block(heading: &str, text: &str) -> Result<String> {
    for path in PAGES {
        let page = fs::read_to_string(path).with_context(|| format!("cannot read {path}"))?;
        let sections = markdown::sections(&page, 2).into_iter().filter(|section| section.heading == heading);
        let mut blocks = sections.flat_map(|section| markdown::blocks(section.text));
        if let Some(block) = blocks.find(|block| block.text.contains(text)) {
            return Ok(block.unindented());
        }
    }
    bail!("the guides have no block with {text:?} in {heading:?}")
}
