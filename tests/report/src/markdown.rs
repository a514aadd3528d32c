//! Finds the sections and the fenced blocks of a Markdown page, for tests that run or check them.

use std::ops::Range;

const FENCE: &str = "```";

/// A fenced block.
pub struct Block<'a> {
    /// The words after the opening fence, such as `sh skip`.
    pub kind: &'a str,
    /// Everything between the fences, with the indentation of a list.
    pub text: &'a str,
    /// The position of `text` in the page.
    pub range: Range<usize>,
    /// Whether only blank lines separate it from the previous block.
    pub is_adjacent: bool,
}

impl Block<'_> {
    /// The first word of its kind, such as `sh`.
    #[must_use]
    pub fn language(&self) -> &str {
        self.kind.split(' ').next().unwrap_or_default()
    }

    /// Its lines without the indentation of its closing fence.
    #[must_use]
    pub fn unindented(&self) -> String {
        let (lines, indentation) = self.text.rsplit_once('\n').unwrap_or_default();
        lines.lines().flat_map(|line| [line.trim_prefix(indentation), "\n"]).collect()
    }
}

/// A heading, and the text up to the next section.
pub struct Section<'a> {
    /// The heading without its `#` signs.
    pub heading: &'a str,
    /// The text below the heading.
    pub text: &'a str,
}

/// The fenced blocks of a page, or of a section's text.
///
/// # Panics
/// A block has no closing fence.
#[must_use]
pub fn blocks(page: &str) -> Vec<Block<'_>> {
    let mut blocks = Vec::new();
    let mut position = 0;
    while let Some((prose, rest)) = page[position..].split_once(FENCE) {
        let (kind, rest) = rest.split_once('\n').expect("a line break follows the opening fence");
        let (text, after) = rest.split_once(FENCE).expect("the block has a closing fence");

        let start = page.len() - rest.len();
        let is_adjacent = prose.trim().is_empty();
        blocks.push(Block { kind, text, range: start..start + text.len(), is_adjacent });
        position = page.len() - after.len();
    }
    blocks
}

/// The texts of the blocks of exactly this kind, without the indentation of a list.
#[must_use]
pub fn texts_of(page: &str, kind: &str) -> Vec<String> {
    blocks(page).iter().filter(|block| block.kind == kind).map(Block::unindented).collect()
}

/// Divides a page at its headings with at most `level_max` signs. Deeper headings stay in the text.
#[must_use]
pub fn sections(page: &str, level_max: usize) -> Vec<Section<'_>> {
    let blocks = blocks(page);
    let is_in_block = |position| blocks.iter().any(|block| block.range.contains(&position));

    // From the end, so that each heading finds where its section ends.
    let mut sections = Vec::new();
    let (mut line_start, mut section_end) = (page.len(), page.len());
    for line in page.split_inclusive('\n').rev() {
        line_start -= line.len();
        let Some((signs, heading)) = line.split_once(' ') else { continue };
        let is_heading = (1..=level_max).contains(&signs.len()) && signs.chars().all(|sign| sign == '#');
        if is_heading && !is_in_block(line_start) {
            let text = &page[line_start + line.len()..section_end];
            sections.push(Section { heading: heading.trim_end(), text });
            section_end = line_start;
        }
    }
    sections.reverse();
    sections
}

/// The text of the first `##` section whose heading starts with `heading`.
///
/// # Panics
/// The page has no such section.
#[must_use]
pub fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let mut below_title = sections(page, 2).into_iter().skip(1);
    let found = below_title.find(|section| section.heading.starts_with(heading));
    found.unwrap_or_else(|| panic!("the page has no section {heading:?}")).text
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "# Title\n```sh\n# A comment\n```\n\n```text\nshown\n```\n\
                        ## Steps\n1. First:\n   ```sh skip\n   a\n     b\n   ```\n### Deeper\nEnd";

    #[test]
    fn a_block_has_its_kind_its_position_and_its_text_without_indentation() {
        let blocks = blocks(PAGE);
        let found = Vec::from_iter(blocks.iter().map(|block| (block.language(), block.is_adjacent)));

        assert_eq!(found, [("sh", false), ("text", true), ("sh", false)]);
        assert_eq!(&PAGE[blocks[1].range.clone()], "shown\n");
        assert_eq!(texts_of(PAGE, "sh skip"), ["a\n  b\n"]);
    }

    #[test]
    fn a_comment_in_a_block_and_a_deeper_heading_start_no_section() {
        let headings = |level| Vec::from_iter(sections(PAGE, level).iter().map(|section| section.heading));

        assert_eq!(headings(2), ["Title", "Steps"]);
        assert_eq!(headings(3), ["Title", "Steps", "Deeper"]);
        assert!(section(PAGE, "Step").ends_with("### Deeper\nEnd"));
        assert!(sections(PAGE, 3)[1].text.ends_with("   ```\n"));
    }
}
