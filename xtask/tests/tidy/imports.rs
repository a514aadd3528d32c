//! Rules for imports within a crate.
//!
//! A module may use what its parent modules define, as `core/read.rs` uses `Core` of `core.rs`.
//! Such imports do not count.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::modules::{Sources, crates, imports_of, is_within, modules_in};
use crate::repository::report;

/// The modules that each module imports.
type Imports<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

#[test]
fn no_files_import_each_other_in_a_circle() {
    let mut found = Vec::new();
    for (dir, sources) in
        crates().iter().filter(|(dir, _)| !dir.starts_with("tests/") && dir.ends_with("/src"))
    {
        assert!(sources.contains_key("crate"), "{dir} has no root");
        found.extend(circles(sources).iter().map(|circle| format!("{dir}: {circle}")));
    }
    report("move what these files share into a file of its own", found);
}

#[test]
fn the_rule_for_circles_follows_groups_inline_paths_and_re_exports() {
    for (b, found) in [
        ("use crate::a::A;", 1),
        ("use super::{\n    c::C,\n    a::{self, A},\n};", 1),
        ("fn f() { crate::a::f(); }", 1),
        ("use crate::Exported;", 1),
        ("use crate::DefinedInTheRoot;", 0),
        ("/// See [`crate::a`].", 0),
        ("#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}", 0),
    ] {
        let files = [("crate", "pub use a::Exported;"), ("crate::a", "use crate::b::B;"), ("crate::b", b)];
        assert_eq!(circles(&crate_of(&files)).len(), found, "{b}");
    }
}

#[test]
fn no_module_imports_from_the_tests_beside_it() {
    let mut found = Vec::new();
    for (dir, sources) in crates() {
        found.extend(imports_from_tests(&sources).iter().map(|import| format!("{dir}: {import}")));
    }
    report("move what these tests share into a module without tests", found);
}

#[test]
fn the_rule_for_tests_allows_only_parents_and_modules_without_tests() {
    for (module, text, found) in [
        ("crate::b", "use crate::a::helper;", 1),
        ("crate::b", "use super::{a, support};", 1),
        ("crate::b", "fn f() { crate::a::part::helper(); }", 1),
        ("crate::b", "mod tests {\n    use crate::product::tests::helper;\n}", 1),
        ("crate::b", "use crate::{product::f, support::*};", 0),
        ("crate::a::b", "use super::{helper, part::other};", 0),
    ] {
        let files = [
            ("crate", ""),
            ("crate::a", "#[tokio::test]"),
            ("crate::a::part", ""),
            ("crate::product", "mod tests {\n    #[test]\n}"),
            ("crate::support", ""),
            (module, text),
        ];
        assert_eq!(imports_from_tests(&crate_of(&files)).len(), found, "{module}: {text}");
    }
}

fn crate_of(files: &[(&str, &str)]) -> Sources {
    files.iter().flat_map(|(module, text)| modules_in(module, text)).collect()
}

/// Each import from a module with tests, or from its parts, by a module that neither contains it
/// nor is contained in it.
fn imports_from_tests(sources: &Sources) -> Vec<String> {
    let is_test = |line: &str| ["#[test]", "#[tokio::test"].iter().any(|it| line.trim().starts_with(it));
    let with_tests: Vec<_> = sources.keys().filter(|module| sources[*module].lines().any(is_test)).collect();

    let mut found = Vec::new();
    for module in sources.keys() {
        let imports = imports_of(module, sources);
        let beside = with_tests.iter().filter(|tests| !is_within(module, tests) && !is_within(tests, module));
        let imported = beside.filter(|tests| imports.iter().any(|import| is_within(import, tests)));
        found.extend(imported.map(|tests| format!("{module} imports from {tests}")));
    }
    found
}

/// The shortest circle through each module, unless an earlier circle contains the module. Tests do
/// not count.
fn circles(sources: &Sources) -> Vec<String> {
    let product = sources.keys().filter(|module| !module.split("::").any(|name| name == "tests"));
    let imports: Imports<'_> = product.map(|module| (module.as_str(), imports_of(module, sources))).collect();

    let mut reported = BTreeSet::new();
    let mut found = Vec::new();
    for module in imports.keys() {
        if !reported.contains(module)
            && let Some(circle) = circle_through(module, &imports)
        {
            found.push(format!("{} -> {module}", circle.join(" -> ")));
            reported.extend(circle);
        }
    }
    found
}

/// Searches breadth first for a chain of imports from `start` back to itself.
fn circle_through<'a>(start: &'a str, imports: &Imports<'a>) -> Option<Vec<&'a str>> {
    let mut seen = BTreeSet::new();
    let mut chains = VecDeque::from([vec![start]]);
    while let Some(chain) = chains.pop_front() {
        for &next in imports.get(chain.last()?).into_iter().flatten() {
            if next == start {
                return Some(chain);
            }
            if seen.insert(next) {
                chains.push_back([chain.as_slice(), &[next]].concat());
            }
        }
    }
    None
}
