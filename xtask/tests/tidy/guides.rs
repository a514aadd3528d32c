//! Rules for the tests that run the guides outside CI: each block that they name exists.
//!
//! The references are read from the source of `tests/machines` and of `pi-chart`, so those write
//! each page, heading, number and text as a literal or a constant.

use pi_test_report::markdown::{self, Block, Section};

use crate::repository::{files, read, report, root, sources};

const MACHINES: &str = "tests/machines/";
/// The directories from which `check.sh` copies the guides.
const MACHINES_PAGES: [&str; 3] = ["docs/operating", "docs/reference", "docs"];

const CHART: &str = "tests/e2e/src/bin/pi-chart/";
/// The functions of `pi-chart` that take a heading, and a text that the block contains.
const CHART_READERS: [&str; 2] = ["block(", "follow("];

#[test]
fn the_blocks_that_the_suite_for_machines_runs_exist() {
    let mut wrong = Vec::new();
    let mut count = 0;
    for (path, script) in files(".sh").iter().filter(|(path, _)| path.starts_with(MACHINES)) {
        for reference in script.lines().flat_map(script_references) {
            count += 1;
            let mut places = MACHINES_PAGES.iter().map(|dir| format!("{dir}/{}", reference.page));
            let resolved = match places.find(|place| root().join(place).is_file()) {
                Some(place) => reference.resolve(&read(&place)),
                None => Err("the page does not exist".to_owned()),
            };
            let ScriptReference { page, heading, .. } = reference;
            wrong.extend(resolved.err().map(|cause| format!("{path}: {page}, {heading:?}: {cause}")));
        }
    }

    assert!(count > 50, "only {count} references were found in {MACHINES}");
    report("change the guide and the script that runs it together", wrong);
}

#[test]
fn the_blocks_that_the_test_of_the_chart_runs_exist() {
    let chart = sources().into_iter().filter(|(path, _)| path.starts_with(CHART));
    let code: String = chart.map(|(_, text)| text).collect();
    let pages = Vec::from_iter(code.split('"').filter(|text| text.starts_with("docs/")).map(read));
    let sections = Vec::from_iter(pages.iter().flat_map(|page| markdown::sections(page, 2)));

    let calls = chart_calls(&code);
    assert!(calls.len() > 30, "only {} references were found in {CHART}", calls.len());

    let missing = calls.into_iter().filter(|call| !has_chart_block(call, &code, &sections));
    report(&format!("the guides lack these blocks of {CHART}"), missing.map(str::to_owned).collect());
}

#[test]
fn a_reference_of_a_script_fails_if_its_heading_or_block_is_missing_or_empty() {
    let page = "# Title\n## Add a node\n```sh\na\n```\n```text\nb\n```\n```toml\n\n```\n\
                ## Add more\n```sh\nc\n```\n## Prose\n";
    for (line, error) in [
        ("on \"$(commands a.md 'Add a' 1)\" 7", None),
        ("follow a.md Added", Some("0 sections with commands match, expected 1")),
        ("follow a.md Add", Some("2 sections with commands match, expected 1")),
        ("follow a.md Prose", Some("0 sections with commands match, expected 1")),
        ("follow a.md 'Add a' 1 2 </dev/null", Some("block 2 is missing or empty")),
        ("follow a.md 'Add a' 3", Some("block 3 is missing or empty")),
    ] {
        let errors = script_references(line).into_iter().map(|reference| reference.resolve(page).err());
        assert_eq!(Vec::from_iter(errors), [error.map(str::to_owned)], "{line}");
    }
}

/// The arguments of the function `blocks` in `tests/machines/check.sh`.
struct ScriptReference<'a> {
    page: &'a str,
    /// The start of a heading.
    heading: &'a str,
    /// They count the blocks with commands from 1. Without a number, all these blocks run.
    numbers: Vec<usize>,
}

impl ScriptReference<'_> {
    /// Looks for the blocks in `page` as the script does. An error says what is wrong.
    fn resolve(&self, page: &str) -> Result<(), String> {
        let mut sections = markdown::sections(page, 3);
        sections.retain(|section| section.heading.starts_with(self.heading));
        sections.retain(|section| !command_blocks(section).is_empty());
        let [section] = &sections[..] else {
            return Err(format!("{} sections with commands match, expected 1", sections.len()));
        };

        let blocks = command_blocks(section);
        let all = Vec::from_iter(1..=blocks.len());
        for number in if self.numbers.is_empty() { &all } else { &self.numbers } {
            let block = number.checked_sub(1).and_then(|index| blocks.get(index));
            if block.is_none_or(|block| block.text.trim().is_empty()) {
                return Err(format!("block {number} is missing or empty"));
            }
        }
        Ok(())
    }
}

fn command_blocks<'a>(section: &Section<'a>) -> Vec<Block<'a>> {
    let mut blocks = markdown::blocks(section.text);
    blocks.retain(|block| ["sh", "console", "toml"].contains(&block.language()));
    blocks
}

/// The references in a line of a script: a page, then headings, then numbers.
fn script_references(line: &str) -> Vec<ScriptReference<'_>> {
    let mut references = Vec::new();
    if line.trim_start().starts_with('#') {
        return references;
    }

    for (position, ending) in line.match_indices(".md ") {
        let (before, after) = line.split_at(position + ending.len());
        let page = before.split_whitespace().next_back().unwrap_or_default();
        let arguments = shell_words(after.split([')', ';', '|', '<', '>']).next().unwrap_or_default());

        let numbers = Vec::from_iter(arguments.iter().filter_map(|word| word.parse::<usize>().ok()));
        let headings = arguments.into_iter().filter(|word| word.parse::<usize>().is_err());
        references.extend(headings.map(|heading| ScriptReference {
            page,
            heading,
            numbers: numbers.clone(),
        }));
    }
    references
}

/// Splits at spaces, except between single quotes.
fn shell_words(text: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (index, part) in text.split('\'').enumerate() {
        if index.is_multiple_of(2) {
            words.extend(part.split_whitespace());
        } else {
            words.push(part);
        }
    }
    words
}

/// The arguments of each call of [`CHART_READERS`], except where one passes on its own parameters.
fn chart_calls(code: &str) -> Vec<&str> {
    let calls = CHART_READERS.iter().flat_map(|reader| code.split(reader).skip(1));
    let arguments = calls.filter_map(|rest| rest.split(')').next());
    arguments.filter(|arguments| !arguments.starts_with("heading, ") && !arguments.contains(": &")).collect()
}

/// Whether the block exists that a call with these arguments reads.
fn has_chart_block(arguments: &str, code: &str, sections: &[Section<'_>]) -> bool {
    let values = Vec::from_iter(arguments.split(", ").map(|argument| string_value(argument, code)));
    let [Some(heading), Some(text)] = values[..] else { return false };

    let below_heading = sections.iter().filter(|section| section.heading == heading);
    below_heading.flat_map(|section| markdown::blocks(section.text)).any(|block| block.text.contains(text))
}

/// The value of a string literal, or of a constant in `code`.
fn string_value<'a>(expression: &'a str, code: &'a str) -> Option<&'a str> {
    let definition = format!("const {expression}: &str =");
    let literal = if expression.starts_with('"') { expression } else { code.split_once(&definition)?.1 };
    literal.split('"').nth(1)
}
