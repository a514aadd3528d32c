//! The crates in the programs, according to `cargo tree`, `cargo metadata` and `Cargo.lock`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use super::{Component, bundled, licence_texts, purl};
use crate::step::{self, field, text};
use crate::target::{CLIENT_PACKAGES, Contents, Target};

/// A crate's name and version.
type Id<'a> = (&'a str, &'a str);
/// The dependencies of each crate.
type Graph<'a> = BTreeMap<Id<'a>, BTreeSet<Id<'a>>>;

/// The crates of other projects in the programs `packed`, and the C libraries in those crates.
pub fn collect(target: Target, built: Contents, packed: Contents) -> Result<Vec<Component>> {
    // `cargo metadata` has the graph too, but with the features of tests.
    let mut tree = step::cargo(&["tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=depth"]);
    let tree = text(tree.args(["--color=never", "--target", target.triple]).args(built.packages()))?;
    let mut graph = parse(&tree)?;
    if packed == Contents::Clients {
        graph = reachable(&graph, &CLIENT_PACKAGES);
    }

    let options = ["metadata", "--format-version=1", "--locked", "--filter-platform", target.triple];
    let metadata: Value = serde_json::from_slice(&step::output(&mut step::cargo(&options))?)?;
    let lock = fs::read_to_string(step::root().join("Cargo.lock"))?;

    let mut components = Vec::new();
    for package in metadata["packages"].as_array().context("cargo metadata names no packages")? {
        let id = (field(package, "/name")?, field(package, "/version")?);
        let Some(uses) = graph.get(&id).filter(|_| !package["source"].is_null()) else { continue };

        let dir = Path::new(field(package, "/manifest_path")?).with_file_name("");
        let library = bundled::library(id, &dir).with_context(|| format!("cannot read {}", dir.display()))?;
        let mut component = describe(id, field(package, "/license")?, &lock);
        component.notices = licence_texts::of_crate(&component, &dir, library.as_ref())?;
        component.uses.extend(uses.iter().map(|&id| crate_purl(id)));
        component.uses.extend(library.iter().map(|library| library.purl.clone()));

        components.push(component);
        components.extend(library);
    }
    Ok(components)
}

fn describe(id @ (name, version): Id, licence: &str, lock: &str) -> Component {
    let heading = format!("\nname = \"{name}\"\nversion = \"{version}\"\n");
    let entry = lock.split("[[package]]").find(|entry| entry.starts_with(&heading)).unwrap_or_default();
    let checksum = entry.lines().find_map(|line| line.strip_prefix("checksum = "));
    Component {
        name: name.to_owned(),
        version: version.to_owned(),
        purl: crate_purl(id),
        source: format!("https://crates.io/crates/{name}/{version}"),
        // Old manifests write a slash for OR.
        licence: Some(licence.split('/').map(str::trim).collect::<Vec<_>>().join(" OR ")),
        sha256: checksum.map(|quoted| quoted.trim_matches('"').to_owned()),
        ..Component::default()
    }
}

fn crate_purl((name, version): Id) -> String {
    purl(&format!("cargo/{name}"), version)
}

/// Reads lines like `2bytes v1.10.0 (*)`, whose first number is the depth.
fn parse(tree: &str) -> Result<Graph<'_>> {
    let mut graph = Graph::new();
    let mut ancestors = Vec::new();
    for line in tree.lines().filter(|line| !line.is_empty()) {
        let entry = line.trim_start_matches(|c: char| c.is_ascii_digit());
        let (name, rest) = entry.split_once(" v").with_context(|| format!("cargo tree printed {line:?}"))?;
        let id = (name, rest.split(' ').next().unwrap_or(rest));

        ancestors.truncate(line[..line.len() - entry.len()].parse()?);
        if let Some(&parent) = ancestors.last() {
            graph.entry(parent).or_default().insert(id);
        }
        graph.entry(id).or_default();
        ancestors.push(id);
    }
    Ok(graph)
}

/// The part of `graph` that the crates with these names need.
fn reachable<'a>(graph: &Graph<'a>, roots: &[&str]) -> Graph<'a> {
    let mut part = Graph::new();
    let mut next: Vec<Id> = graph.keys().copied().filter(|(name, _)| roots.contains(name)).collect();
    while let Some(id) = next.pop() {
        if part.insert(id, graph[&id].clone()).is_none() {
            next.extend(&graph[&id]);
        }
    }
    part
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_has_the_dependencies_that_cargo_lists_only_below_another() {
        let tree = "0server v1.0.0 (/src)\n1h2 v0.4.0\n2bytes v1.0.0\n1rocksdb v0.25.0\n\n\
                    0client v1.0.0 (/src)\n1h2 v0.4.0 (*)\n";
        let graph = parse(tree).unwrap();

        let names: Vec<&str> = reachable(&graph, &["client"]).keys().map(|(name, _)| *name).collect();
        assert_eq!(names, ["bytes", "client", "h2"]);
    }
}
