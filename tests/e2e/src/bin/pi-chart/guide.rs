//! Finds the blocks of the chart's guides.
//!
//! Name each heading and index by a literal or a constant: `xtask/tests/tidy` checks that the
//! blocks exist.

use anyhow::{Context as _, Result};
use pi_test_report::markdown;

const PAGES: [&str; 5] = [
    include_str!("../../../../../docs/operating/regions.md"),
    include_str!("../../../../../docs/operating/kubernetes.md"),
    include_str!("../../../../../docs/operating/kubernetes-backups.md"),
    include_str!("../../../../../docs/operating/keys-and-certificates.md"),
    include_str!("../../../../../docs/operating/sealing.md"),
];

/// The heading of the section that adds a second region.
pub const REGIONS: &str = "Several regions";

/// The variables and functions that the other blocks use. The first line, which has the paths of a
/// reader's machine, is left out.
pub fn definitions() -> Result<String> {
    let first = commands("Install", 0)?;
    let (_, definitions) = first.split_once('\n').unwrap_or_default();

    // Both regions run in one Kubernetes cluster.
    let switches = commands(REGIONS, 1)?.replace("us-cluster", "$CONTEXT").replace("eu-cluster", "$CONTEXT");
    Ok(format!("{definitions}{switches}"))
}

/// The command block with this index, below a heading.
pub fn commands(heading: &str, index: usize) -> Result<String> {
    block(heading, "sh skip", index)
}

/// The block of this kind with this index, below a heading. It loses the indentation of a list.
pub fn block(heading: &str, kind: &str, index: usize) -> Result<String> {
    let mut sections = PAGES.iter().flat_map(|page| markdown::sections(page, 2));
    let section = sections.find(|section| section.heading == heading);
    let block = section.and_then(|section| markdown::texts_of(section.text, kind).into_iter().nth(index));
    block.with_context(|| format!("the guides have no block {index} of {kind:?} in {heading:?}"))
}
