//! Rules for documents: what they refer to exists.

use std::path::Path;

use crate::repository::{files, read, report, root, rows, sources};

#[test]
fn links_in_documents_lead_somewhere() {
    let mut wrong = Vec::new();
    for (path, text) in documents() {
        let dir = Path::new(&path).parent().expect("a document lies in a directory").to_path_buf();
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { root().join(&path) } else { root().join(&dir).join(file) };
            let is_local = !file.contains("://") && !file.starts_with("mailto:");
            let exists = if anchor.is_empty() { target.exists() } else { has_heading(&target, anchor) };
            if is_local && !exists {
                wrong.push(format!("{path}: {link}"));
            }
        }
    }
    report("links", wrong);
}

/// Whether a page has a heading to which GitHub gives this anchor.
fn has_heading(page: &Path, anchor: &str) -> bool {
    let text = std::fs::read_to_string(page).unwrap_or_default().to_lowercase();
    let mut headings =
        text.lines().filter(|line| line.starts_with('#')).filter_map(|line| line.split_once(' '));
    let is_dropped = |c: char| !c.is_alphanumeric() && !"-_".contains(c);
    headings.any(|(_, title)| title.replace(' ', "-").replace(is_dropped, "") == anchor)
}

/// `docs/operating/upgrading.md` sends operators to the first two.
#[test]
fn every_release_in_the_changelog_has_the_same_headings() {
    let pages = ["CHANGELOG.md", "CHANGELOG-archive.md"].map(read);
    for release in pages.iter().flat_map(|page| page.split("\n## ").skip(1)) {
        let headings: Vec<_> = release.lines().filter_map(|line| line.strip_prefix("### ")).collect();
        assert_eq!(headings, ["Incompatible changes", "Upgrade", "Changes"], "{:?}", release.lines().next());
    }
}

/// The decision records have an index of their own.
#[test]
fn the_index_lists_every_page_of_the_manual() {
    let index = read("docs/README.md");
    let pages = documents().into_iter().filter_map(|(path, _)| Some(path.strip_prefix("docs/")?.to_owned()));
    let pages = pages.filter(|page| page != "README.md" && !page.starts_with("adr/"));
    let is_listed = |page: &str| [')', '#'].iter().any(|end| index.contains(&format!("]({page}{end}")));
    report("docs/README.md", pages.filter(|page| !is_listed(page)).collect());
}

#[test]
fn paths_in_documents_exist() {
    let tops = ["crates/", "docs/", "proto/", "tests/", "xtask/", ".ci/", ".cargo/"];
    let mut wrong = Vec::new();
    for (path, text) in documents() {
        let spans = text.lines().flat_map(|line| line.split('`').skip(1).step_by(2).collect::<Vec<_>>());
        for span in spans.filter(|span| tops.iter().any(|top| span.starts_with(top))) {
            // Skip patterns, placeholders and commands.
            let plain = span.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
            // A path may be relative to the document's directory or any of its ancestors.
            let near = Path::new(&path).ancestors().any(|dir| root().join(dir).join(span).exists());
            if plain && !near && !span.starts_with("crates/x") {
                wrong.push(format!("{path}: {span}"));
            }
        }
    }
    report("paths", wrong);
}

/// A test is quoted by its name, after its crate and file or alone. A goldenscript counts too.
#[test]
fn tests_that_guard_a_rule_exist() {
    let code: String = sources().into_iter().map(|(_, text)| text).collect();
    let functions: Vec<&str> = code.split("fn ").filter_map(|rest| Some(rest.split_once('(')?.0)).collect();
    let exists = |name: &str| {
        functions.contains(&name) || root().join("crates/state/tests/scripts").join(name).exists()
    };

    let mut wrong = Vec::new();
    for path in ["tests/SAFEGUARDS.md", "docs/internals/threat-model.md"] {
        let page = read(path);
        let spans = rows(&page)
            .filter_map(|cells| cells.last().copied())
            .flat_map(|it| it.split('`').skip(1).step_by(2));
        let names = spans.filter_map(|span| span.rsplit(": ").next());
        let is_test = |name: &&str| {
            name.split('_').count() > 3
                && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
        };
        wrong
            .extend(names.filter(is_test).filter(|name| !exists(name)).map(|name| format!("{path}: {name}")));
    }
    report("these tests do not exist", wrong);
}

#[test]
fn messages_name_documents_that_an_installed_machine_has() {
    let mut wrong = Vec::new();
    for (path, text) in
        sources().iter().filter(|(path, _)| path.starts_with("crates/") && !path.contains("tests"))
    {
        for line in text.lines().take_while(|line| *line != "mod tests {") {
            // Comments on the options of `pi` are its help.
            let is_help = path.contains("/args/") && line.contains("///");
            let is_printed = !line.trim().starts_with("//") || is_help;
            // `Failure::guide` adds the directory.
            let starts = ["/usr/share/doc/pi-secrets/", ".guide(\""].map(|start| line.split(start).skip(1));
            let mut pages = starts.into_iter().flatten().filter_map(|it| it.split_once(".md"));
            let is_missing = pages.any(|(page, _)| !root().join(format!("docs/{page}.md")).exists());
            let names_the_checkout = is_printed && line.contains("docs/") && !line.contains("<!--");
            if is_missing || names_the_checkout {
                wrong.push(format!("{path}: {}", line.trim()));
            }
        }
    }
    report("messages name pages below /usr/share/doc/pi-secrets/", wrong);
}

#[test]
fn an_overview_that_is_referred_to_exists() {
    let refers = |text: &str| text.lines().take(20).any(|line| line.contains("`OVERVIEW.md`"));
    let missing = sources().into_iter().filter(|(path, text)| path.ends_with("src/lib.rs") && refers(text));
    let missing = missing.map(|(path, _)| path.replace("src/lib.rs", "OVERVIEW.md"));
    report("OVERVIEW.md", missing.filter(|path| !root().join(path).exists()).collect());
}

fn documents() -> Vec<(String, String)> {
    files(".md")
}
