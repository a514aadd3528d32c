//! Finds the command blocks of a Markdown page, and the output that it shows for them.

use std::ops::Range;

use pi_test_report::markdown::{self, Block};

/// The commands that build, test or install the project.
const BUILD_COMMANDS: [&str; 2] = ["cargo xtask ", "sudo apt-get install "];

/// A command block.
pub struct Step {
    /// The line of the page on which the block starts.
    pub line: usize,
    pub commands: String,
    /// Whether the block is marked `retry`.
    pub may_retry: bool,
    /// The `text` block that directly follows it, or its output in a `console` block.
    pub shown: Option<Shown>,
}

/// The output that a page shows.
pub struct Shown {
    pub text: String,
    /// The position of `text` in the page.
    pub range: Range<usize>,
}

impl Step {
    /// The exit codes that the block's comments announce, in order.
    pub fn expected_failures(&self) -> Vec<i32> {
        let comments = self.commands.lines().filter_map(|line| line.rsplit_once("# exits with "));
        let codes = comments.filter_map(|(_, rest)| rest.split(' ').next());
        codes.map(|code| code.parse().expect("the comment names an exit code")).collect()
    }
}

/// The blocks to run. Panics at a block that would be skipped by mistake.
pub fn steps(page: &str) -> Vec<Step> {
    let blocks = markdown::blocks(page);
    let mut steps = Vec::new();
    for (index, block) in blocks.iter().enumerate() {
        let line = page[..block.range.start].lines().count();
        let (language, mark) = block.kind.split_once(' ').unwrap_or((block.kind, ""));
        let may_retry = mark == "retry";
        match (language, mark) {
            ("sh", "" | "retry") => {}
            ("console", "" | "retry") => {
                steps.extend(console_steps(block, line, may_retry));
                continue;
            }
            ("sh" | "console", "skip") | ("text" | "json" | "toml" | "yaml" | "dockerfile", "") => continue,
            _ => panic!("line {line}: unknown kind of block {:?}; see reader.rs", block.kind),
        }

        let builds = |command: &str| BUILD_COMMANDS.iter().any(|start| command.starts_with(start));
        if block.text.lines().all(builds) {
            continue;
        }
        assert!(!block.text.lines().any(builds), "line {line}: build commands need a block of their own");

        let shown = blocks.get(index + 1).filter(|next| next.kind == "text" && next.is_adjacent);
        let shown = shown.map(|next| Shown { text: next.text.to_owned(), range: next.range.clone() });
        steps.push(Step { line, commands: block.unindented(), may_retry, shown });
    }
    steps
}

/// A step for each command of a `console` block that starts on `line`.
fn console_steps(block: &Block<'_>, line: usize, may_retry: bool) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut start = block.range.start;

    // The indentation of the closing fence is not a line of output.
    for text in block.text.trim_end_matches(' ').split_inclusive('\n') {
        match (text.trim_start().strip_prefix("$ "), steps.last_mut()) {
            (Some(command), _) => {
                steps.push(Step { line, commands: command.to_owned(), may_retry, shown: None })
            }
            (None, Some(step)) if step.commands.ends_with("\\\n") => step.commands.push_str(text),
            (None, Some(step)) => {
                let shown = step.shown.get_or_insert(Shown { text: String::new(), range: start..start });
                shown.text.push_str(text);
                shown.range.end += text.len();
            }
            (None, None) => panic!("line {line}: a console block starts with `$ `"),
        }
        start += text.len();
    }
    steps
}
