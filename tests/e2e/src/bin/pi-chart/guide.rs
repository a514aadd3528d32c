//! Finds the blocks of the chart's guides.

use anyhow::{Context as _, Result};

const PAGES: [&str; 4] = [
    include_str!("../../../../../docs/operating/regions.md"),
    include_str!("../../../../../docs/operating/kubernetes.md"),
    include_str!("../../../../../docs/operating/kubernetes-backups.md"),
    include_str!("../../../../../docs/operating/kubernetes-keys.md"),
];

/// The heading of the section that adds a second region.
pub const REGIONS: &str = "Several regions";

/// The variables and functions that the other blocks use. The first line, which has the paths of a
/// reader's machine, is left out.
pub fn definitions() -> Result<String> {
    let first = commands("Install", 0)?;
    let (_, definitions) = first.split_once('\n').unwrap_or_default();

    // Both regions run in one Kubernetes cluster.
    let switches = commands(REGIONS, 0)?.replace("us-cluster", "$CONTEXT").replace("eu-cluster", "$CONTEXT");
    Ok(format!("{definitions}{switches}"))
}

/// The command block with this index, below a heading.
pub fn commands(heading: &str, index: usize) -> Result<String> {
    block(heading, "sh skip", index)
}

/// The block of this kind with this index, below a heading. It loses the indentation of a list.
pub fn block(heading: &str, kind: &str, index: usize) -> Result<String> {
    let mut sections = PAGES.iter().flat_map(|page| page.split("\n## "));
    let section = sections.find_map(|section| section.strip_prefix(heading)?.strip_prefix('\n'));
    let blocks = section.unwrap_or_default().split("```").skip(1).step_by(2);
    let block = blocks.filter_map(|block| block.strip_prefix(kind)?.strip_prefix('\n')).nth(index);
    let block =
        block.with_context(|| format!("the guides have no block {index} of {kind:?} in {heading:?}"))?;

    let (text, indent) = block.rsplit_once('\n').unwrap_or_default();
    Ok(text.lines().map(|line| format!("{}\n", line.strip_prefix(indent).unwrap_or(line))).collect())
}
