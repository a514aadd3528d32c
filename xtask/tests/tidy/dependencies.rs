//! Rules for dependencies, between our crates and on others.
//!
//! The allowed dependencies are read from the table in `docs/architecture.md`, which keeps that
//! page accurate.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::metadata::{array, metadata, our_packages, text};
use crate::repository::{files, read, report, root, rows};

/// The version every package of openraft is locked to.
const OPENRAFT: &str = "0.10.2";
/// Packages with IO, clocks, randomness or wire formats. `pi-types` and `pi-state` must not use
/// them.
const IMPURE: &[&str] = &[
    "getrandom",
    "h2",
    "hyper",
    "mio",
    "openraft",
    "prost",
    "rand",
    "rocksdb",
    "rustix",
    "tokio",
    "tonic",
    "uuid",
];

#[test]
fn crate_dependencies_match_the_table_in_architecture_md() {
    let table = allowed_edges();
    let mut unused = table.clone();
    let mut wrong = Vec::new();
    for (row, package, uses) in our_edges() {
        let Some(allowed) = table.get(&row) else {
            wrong.push(format!("{package} has no row"));
            continue;
        };
        for edge in &uses {
            if !allowed.contains(edge) {
                wrong.push(format!("{package} uses {edge}, which its row does not allow"));
            }
            unused.entry(row.clone()).and_modify(|rest| _ = rest.remove(edge));
        }
    }
    for (row, edges) in unused {
        wrong.extend(
            edges.iter().map(|edge| format!("nothing needs {row} to use {edge}: take it out of the row")),
        );
    }
    report("docs/architecture.md, the table of crates", wrong);
}

#[test]
fn rocksdb_and_openraft_are_confined_to_their_crates() {
    let homes: [(&str, &[&str]); 2] =
        [("rocksdb", &["pi-storage"]), ("openraft", &["pi-raft", "pi-storage", "pi-transport"])];
    let mut wrong = Vec::new();
    for package in our_packages() {
        for dependency in array(package, "dependencies") {
            for (what, homes) in homes {
                let home = homes.contains(&text(package, "name"));
                if text(dependency, "name").starts_with(what) && !home {
                    wrong.push(format!("{} names {}", text(package, "name"), text(dependency, "name")));
                }
            }
        }
    }
    report("a dependency is kept behind the crates named in docs/architecture.md", wrong);
}

#[test]
fn openraft_and_its_parts_are_pinned_to_one_version() {
    let mut wrong = Vec::new();
    for package in our_packages() {
        let named = array(package, "dependencies").iter().filter(|d| text(d, "name").starts_with("openraft"));
        for dependency in named.filter(|d| text(d, "req") != format!("={OPENRAFT}")) {
            wrong.push(format!("{} asks for {}", text(package, "name"), text(dependency, "req")));
        }
    }
    let locked = array(metadata(), "packages").iter().filter(|p| text(p, "name").starts_with("openraft"));
    let locked: BTreeMap<_, _> = locked.map(|p| (text(p, "name"), text(p, "version"))).collect();
    for part in ["openraft", "openraft-macros", "openraft-rt", "openraft-rt-tokio"] {
        if !locked.contains_key(part) {
            wrong.push(format!("Cargo.lock has no {part}"));
        }
    }
    wrong.extend(
        locked
            .iter()
            .filter(|(_, version)| **version != OPENRAFT)
            .map(|(name, version)| format!("Cargo.lock has {name} {version}")),
    );
    report(&format!("openraft is ={OPENRAFT} in all its parts (docs/adr/0001-openraft.md)"), wrong);
}

#[test]
fn types_and_state_reach_nothing_that_does_io() {
    let nodes = array(&metadata()["resolve"], "nodes");
    let by_id: BTreeMap<&str, &Value> = nodes.iter().map(|node| (text(node, "id"), node)).collect();
    let names: BTreeMap<&str, &str> =
        array(metadata(), "packages").iter().map(|p| (text(p, "id"), text(p, "name"))).collect();
    let mut wrong = Vec::new();
    for root in ["pi-types", "pi-state"] {
        let start = names.iter().find(|(_, name)| **name == root).map(|(id, _)| *id);
        let mut next = vec![start.unwrap_or_else(|| panic!("{root} exists"))];
        let mut seen = BTreeSet::new();
        while let Some(id) = next.pop() {
            if !seen.insert(id) {
                continue;
            }
            if IMPURE.contains(&names[id]) {
                wrong.push(format!("{root} reaches {}", names[id]));
            }
            let normal = |dep: &&Value| array(dep, "dep_kinds").iter().any(|kind| kind["kind"].is_null());
            next.extend(array(by_id[id], "deps").iter().filter(normal).map(|dep| text(dep, "pkg")));
        }
    }
    report("pi-types and pi-state are pure", wrong);
}

/// Each package of a build with its features. `options` select the packages and dependencies.
fn features(options: &[&str]) -> BTreeSet<String> {
    let mut tree = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    tree.args(["tree", "--workspace", "--locked", "--prefix=none", "--format={p} {f}"]).args(options);
    let output = tree.current_dir(root()).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// Cargo unifies features over all targets of a build. If tests enable more features than programs,
/// most packages compile twice. To fix that, enable them in `tests/sim/Cargo.toml` too.
#[test]
fn programs_and_tests_enable_the_same_features() {
    let of_tests = features(&["--edges=normal,dev"]);
    let of_programs = features(&["--edges=normal"]);
    assert!(of_programs.len() > 100, "{of_programs:?}");
    report(
        "`cargo test` wants other features of these",
        of_programs.difference(&of_tests).cloned().collect(),
    );
}

/// The quick tests leave out some packages. If only those enable a feature, the quick tests cannot
/// use the build of `cargo xtask dev`. To fix that, enable it in `tests/support/Cargo.toml` too.
#[test]
fn the_quick_tests_enable_the_same_features_as_all_tests() {
    let source = read("xtask/src/test/quick.rs");
    let excluded: Vec<&str> = source.split('"').filter(|text| text.starts_with("--exclude=")).collect();
    assert!(!excluded.is_empty());

    let (of_quick, of_all) = (features(&excluded), features(&[]));
    report("the quick tests want fewer features of these", of_quick.difference(&of_all).cloned().collect());
}

/// `cargo test` builds a package's programs only for its integration tests. Without one, the
/// end-to-end tests would start a missing or stale program.
#[test]
fn every_package_with_a_program_has_an_integration_test() {
    let has = |package: &Value, kind: &str| array(package, "targets").iter().any(|it| it["kind"][0] == kind);
    let untested = our_packages().into_iter().filter(|package| has(package, "bin") && !has(package, "test"));
    report(
        "add a test in `tests/` to these packages",
        untested.map(|it| text(it, "name").to_owned()).collect(),
    );
}

#[test]
fn every_dependency_is_explained() {
    let page = read("docs/dependencies.md");
    let explained: BTreeSet<&str> = rows(&page).filter_map(|cells| code(cells.first()?)).collect();
    let manifest = read("Cargo.toml");
    let section = manifest.split("[workspace.dependencies]").nth(1).and_then(|rest| rest.split("\n[").next());
    let names = section.expect("Cargo.toml has [workspace.dependencies]").lines();
    let names: BTreeSet<&str> = names
        .filter(|line| line.starts_with(|first: char| first.is_ascii_alphabetic()))
        .filter_map(|line| line.split([' ', '=', '.']).next())
        .filter(|name| !name.starts_with("pi-"))
        .collect();
    let mut wrong: Vec<_> = names
        .difference(&explained)
        .map(|name| format!("{name} has no row: say why it was chosen"))
        .collect();
    wrong.extend(explained.difference(&names).map(|name| format!("{name} has a row but is no dependency")));
    report("docs/dependencies.md", wrong);
}

/// cargo-deny checks the licences and sources of dependencies, but does not see copied source.
#[test]
fn no_source_of_another_project_is_in_the_repository() {
    let is_licence = |path: &String| {
        let name = path.rsplit_once('/').unwrap_or_default().1.to_uppercase();
        ["LICENSE", "LICENCE.", "COPYING", "NOTICE"].iter().any(|start| name.starts_with(start))
    };
    let mut wrong: Vec<_> = files("").into_iter().map(|(path, _)| path).filter(is_licence).collect();

    let local = array(metadata(), "packages").iter().filter(|package| package["source"].is_null());
    wrong.extend(local.filter(|it| !our_packages().contains(it)).map(|it| text(it, "name").to_owned()));
    report("depend on the published package instead", wrong);
}

/// Each workspace package's table row, name, and normal (also optional) workspace dependencies. The
/// packages in `tests/` share a row.
fn our_edges() -> Vec<(String, String, BTreeSet<String>)> {
    let packages = our_packages();
    let names: BTreeSet<&str> = packages.iter().map(|package| text(package, "name")).collect();
    let edges = packages.iter().map(|package| {
        let name = text(package, "name").to_owned();
        let tests = Path::new(text(package, "manifest_path")).starts_with(root().join("tests"));
        let normal = array(package, "dependencies").iter().filter(|d| d["kind"].is_null());
        let uses = normal.map(|d| text(d, "name")).filter(|name| names.contains(name)).map(str::to_owned);
        (if tests { "tests".to_owned() } else { name.clone() }, name, uses.collect())
    });
    edges.collect()
}

/// The table of crates in `docs/architecture.md`: row to the packages it may use.
fn allowed_edges() -> BTreeMap<String, BTreeSet<String>> {
    let page = read("docs/architecture.md");
    let package = |name: &str| match name {
        "tests" | "xtask" => name.to_owned(),
        name => format!("pi-{name}"),
    };
    let table = page.split("| tier |").nth(1).expect("docs/architecture.md has the table `| tier | …`");
    let table = table.split("\n\n").next().unwrap_or_default();
    let edges: BTreeMap<_, _> = rows(table)
        .filter_map(|cells| {
            let names = |cell: &str| cell.split('`').skip(1).step_by(2).map(package).collect::<Vec<_>>();
            let uses = names(cells.last()?).into_iter().collect();
            names(cells.get(1)?).into_iter().next().map(|name| (name, uses))
        })
        .collect();
    assert!(!edges.is_empty(), "docs/architecture.md: the table of crates has rows");
    edges
}

/// The content of a cell that is one code span.
fn code(cell: &str) -> Option<&str> {
    cell.strip_circumfix('`', '`')
}
