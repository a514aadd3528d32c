//! Finds a page's command blocks by their heading, and reads from each block who may run it.
//!
//! A comment in the first line names the reader, such as `# With the role write`. A block without
//! such a comment gets no credential, except from the files that it names.

use pi_e2e::files::read;
use pi_test_report::markdown::{self, Section};

use crate::manual::guides::page::{self, Step};

/// The deepest level of headings.
const LEVEL_MAX: usize = 4;

/// Who runs commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reader {
    /// Has no credential for Pi.
    Anyone,
    Operator,
    /// A user of the tenant `acme` with exactly these roles.
    User(Vec<String>),
    /// Root on the host of the node of `us-central1`.
    RootOnOneHost,
    /// Root on the host of each region's node.
    RootOnEachHost,
}

impl Reader {
    /// The tenant's admin, who prepares the guides' secrets and checks their results.
    pub fn admin() -> Self {
        Self::User(vec!["admin".to_owned()])
    }
}

/// A command block.
pub struct Block {
    /// Its page, its heading, and its number below that heading.
    pub place: String,
    pub step: Step,
}

impl Block {
    /// The same block, with a reader's value in place of a placeholder or an example.
    pub fn with(mut self, written: &str, used: &str) -> Self {
        assert!(self.step.commands.contains(written), "{} lacks {written:?}", self.place);
        self.step.commands = self.step.commands.replace(written, used);
        self
    }

    /// The readers that the block names. If it names two, the operator is the first.
    pub fn readers(&self) -> Vec<Reader> {
        let first_line = self.step.commands.lines().next().unwrap_or_default();
        let Some(comment) = first_line.strip_prefix("# ") else { return vec![Reader::Anyone] };

        let known =
            |words: &str| reader(words).unwrap_or_else(|| panic!("{}: who is {words:?}?", self.place));
        comment.to_lowercase().split(", or ").map(known).collect()
    }
}

fn reader(words: &str) -> Option<Reader> {
    match words {
        "as an operator" => Some(Reader::Operator),
        "as root on the host of each node" => Some(Reader::RootOnEachHost),
        "as root on the host of the node" | "as root on the host of another node" => {
            Some(Reader::RootOnOneHost)
        }
        _ => {
            let (_plural, roles) = words.strip_prefix("with the role")?.split_once(' ')?;
            Some(Reader::User(roles.replace(" and ", ", ").split(", ").map(str::to_owned).collect()))
        }
    }
}

/// All command blocks of a page.
pub fn all(page: &str) -> Vec<Block> {
    markdown::sections(&read(page), LEVEL_MAX).iter().flat_map(|section| blocks_in(page, section)).collect()
}

/// The command blocks from a heading to the next one. Panics unless there are `N`.
pub fn blocks<const N: usize>(page: &str, heading: &str) -> [Block; N] {
    let found = blocks_in(page, &section(&read(page), heading));
    let count = found.len();
    found.try_into().unwrap_or_else(|_| panic!("{page}, {heading}: {count} blocks, expected {N}"))
}

/// The first block of another kind below a heading, such as `toml`.
pub fn text_of(page: &str, heading: &str, kind: &str) -> String {
    let first = markdown::texts_of(section(&read(page), heading).text, kind).into_iter().next();
    first.unwrap_or_else(|| panic!("{page}, {heading}: no block of {kind}"))
}

fn section<'a>(text: &'a str, heading: &str) -> Section<'a> {
    let found = markdown::sections(text, LEVEL_MAX).into_iter().find(|section| section.heading == heading);
    found.unwrap_or_else(|| panic!("the page has no heading {heading:?}"))
}

/// The command blocks of one section of `page`.
pub fn blocks_in(page: &str, section: &Section<'_>) -> Vec<Block> {
    let steps = page::steps(&section.text.replace("```sh skip", "```sh"));
    let place = |number: usize| format!("{page}, {}, block {number}", section.heading);
    steps.into_iter().zip(1..).map(|(step, number)| Block { place: place(number), step }).collect()
}
