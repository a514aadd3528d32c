//! Finds the modules of each crate and what they import. Paths are read as text, without a
//! compiler.

use std::collections::{BTreeMap, BTreeSet};

use crate::repository::sources;

/// The code of each module of a crate, by its path, such as `crate::core::read`.
pub type Sources = BTreeMap<String, String>;

/// The modules of each library, program and test program that has a directory, by that directory.
pub fn crates() -> BTreeMap<String, Sources> {
    let files = sources();
    let roots =
        files.iter().filter_map(|(path, _)| path.strip_suffix("/lib.rs").or(path.strip_suffix("/main.rs")));
    let mut crates: BTreeMap<_, _> = roots.map(|dir| (dir.to_owned(), Sources::new())).collect();

    for (path, text) in &files {
        // The last match is the innermost directory, such as `src/bin/x` within `src`.
        let Some((dir, modules)) = crates.iter_mut().rfind(|(dir, _)| path.starts_with(&format!("{dir}/")))
        else {
            continue;
        };
        let module = match path[dir.len() + 1..].trim_end_matches(".rs") {
            "lib" => "crate".to_owned(),
            // Files are sorted, so a library beside this program is already the root.
            "main" if !modules.contains_key("crate") => "crate".to_owned(),
            name => format!("crate::{}", name.replace('/', "::")),
        };
        modules.extend(modules_in(&module, text));
    }
    crates
}

/// A file's module and its inline test module, which comes last. Both lack their comment lines.
pub fn modules_in(module: &str, text: &str) -> Vec<(String, String)> {
    let code: Vec<_> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let names = [module.to_owned(), format!("{module}::tests")];
    names.into_iter().zip(code.join("\n").splitn(2, "mod tests {\n").map(str::to_owned)).collect()
}

/// Whether `module` is `outer`, or a part of it.
pub fn is_within(module: &str, outer: &str) -> bool {
    module.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// The modules that `module` imports, except itself and its parents.
pub fn imports_of<'a>(module: &str, sources: &'a Sources) -> BTreeSet<&'a str> {
    let paths = paths_in(&sources[module]);
    let imported = paths.iter().filter_map(|path| defining_module(module, path, sources));
    imported.filter(|other| !is_within(module, other)).collect()
}

/// The module that defines what `path` names in `module`. `None` for a path into another crate.
fn defining_module<'a>(module: &str, path: &str, sources: &'a Sources) -> Option<&'a str> {
    let mut at = sources.get_key_value(module)?.0.as_str();
    for (index, segment) in path.split("::").enumerate() {
        let next = match segment {
            "crate" => segment.to_owned(),
            "self" => at.to_owned(),
            "super" => at.rsplit_once("::")?.0.to_owned(),
            child => format!("{at}::{child}"),
        };
        if let Some((next, _)) = sources.get_key_value(&next) {
            at = next;
        } else if index == 0 {
            return None;
        } else {
            return Some(re_exported_from(at, segment, sources).unwrap_or(at));
        }
    }
    Some(at)
}

/// The module from which `module` takes `name` with a `use`, if it does.
fn re_exported_from<'a>(module: &str, name: &str, sources: &'a Sources) -> Option<&'a str> {
    let uses = sources[module].split("use ").skip(1).filter_map(|rest| Some(rest.split_once(';')?.0));
    let path = uses.flat_map(paths_in).find(|path| path.ends_with(&format!("::{name}")))?;
    defining_module(module, &path, sources)
}

/// Every path with `::` in the code. `a::{b, c::d}` gives `a::b` and `a::c::d`.
fn paths_in(code: &str) -> Vec<String> {
    let is_in_path = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let mut paths = Vec::new();
    // For each open brace, the prefix of the paths within it. That of a block is empty.
    let mut prefixes: Vec<String> = Vec::new();
    for token in code.split_inclusive(|c| !is_in_path(c)) {
        let word = token.trim_end_matches(|c| !is_in_path(c));
        let path = format!("{}{word}", prefixes.last().map_or("", String::as_str));
        if token.ends_with('{') {
            prefixes.push(if word.ends_with("::") { path } else { String::new() });
            continue;
        }
        if !word.is_empty() && path.contains("::") {
            paths.push(path);
        }
        if token.ends_with('}') {
            prefixes.pop();
        }
    }
    paths
}
