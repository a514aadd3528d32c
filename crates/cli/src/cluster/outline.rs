//! The plan that `pi cluster deploy` prints before it acts, and that ends a dry run. This file has
//! its form. `machines::plan` and `kubernetes::plan` find its content.

use std::fmt::Display;

use pi_cluster_file::plan::Change;

use crate::context::Context;
use crate::output::labelled;

/// The lines of a plan.
pub(super) struct Outline {
    /// The auxiliary verb of the lines: "would" in a dry run.
    pub will: &'static str,
    lines: Vec<String>,
}

impl Outline {
    pub(super) fn new(cx: &Context) -> Self {
        Self { will: if cx.dry_run.is_set() { "would" } else { "will" }, lines: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    pub(super) fn add(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
    }

    /// Adds one line for each different step, with all servers that take it: "the nodes 1, 2 will
    /// restart". `noun` is the kind of the servers, and a step is a server's name with a phrase.
    pub(super) fn add_steps<T: Display>(&mut self, noun: &str, steps: impl IntoIterator<Item = (T, String)>) {
        let mut together: Vec<(String, Vec<String>)> = Vec::new();
        for (server, step) in steps {
            match together.iter_mut().find(|(known, _)| *known == step) {
                Some((_, servers)) => servers.push(server.to_string()),
                None => together.push((step, vec![server.to_string()])),
            }
        }

        for (step, servers) in together {
            let noun = if servers.len() == 1 { noun.to_owned() } else { format!("the {noun}s") };
            self.add(format!("{noun} {} {} {step}", servers.join(", "), self.will));
        }
    }

    /// Adds the members that join or leave.
    pub(super) fn add_members(&mut self, changes: &[Change]) {
        let will = self.will;
        self.lines.extend(changes.iter().filter_map(|change| match change {
            Change::Reserve => None,
            Change::Add { id, replaces: None } => Some(format!("node/{id} {will} be added")),
            Change::Add { id, replaces: Some(old) } => Some(format!("node/{id} {will} replace node/{old}")),
            Change::Remove(id) => Some(format!("node/{id} {will} be removed")),
        }));
    }

    /// Prints the lines as the result of a dry run, each after `label`.
    pub(super) fn print_as_result(&self, label: Option<&str>, cx: &Context) {
        cx.lines(self.lines.iter().map(|line| labelled(label, &format!("{line} (dry run)"))));
    }

    /// Prints the plan for `subject`. Only a dry run prints it to standard output.
    pub(super) fn print(&self, subject: &str, label: Option<&str>, cx: &Context) {
        if cx.dry_run.is_set() {
            self.print_as_result(label, cx);
        } else {
            cx.show(&format!("The plan for {subject}:\n- {}", self.lines.join("\n- ")));
        }
    }
}
