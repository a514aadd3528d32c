//! Loads configuration from a TOML file, the environment and `--set` flags. Later sources win.
//!
//! All problems are reported together, each with its source, key, and found and expected value. The
//! loaded type ([`Settings`]) defines the keys, their defaults and their validation.

mod problems;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_path_to_error::Segment;
use toml::{Table, Value};

use crate::misplaced::{TextAsPath, check_path, contains_key};

pub use problems::{Problem, Problems};
use problems::{REPORTED_MAX, within};

/// Where a server's configuration comes from, as its command line says it. Later sources win: file,
/// environment, `--set`.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Source {
    /// Configuration file (TOML).
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Override a setting, such as `--set limits.drain_ms=500`. Can be repeated. Environment
    /// variables also override settings, such as PI_GATEWAY_LIMITS__DRAIN_MS=500.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = key_value)]
    overrides: Vec<(String, String)>,
    /// Print the effective configuration as TOML and exit.
    #[arg(long)]
    pub dump_config: bool,
}

impl Source {
    /// Calls [`load`] with these command line options.
    pub fn load<T: Settings>(&self, env_prefix: &str) -> Result<T, Error> {
        load(self.config.as_deref(), env_prefix, &self.overrides)
    }
}

/// Parses the `KEY=VALUE` argument of `--set`.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("found `{text}`, expected KEY=VALUE"))?;
    Ok((key.to_owned(), value.to_owned()))
}

/// A program's configuration. Should use `deny_unknown_fields`, so that misspelt keys are errors.
pub trait Settings: DeserializeOwned + Serialize {
    /// A valid TOML configuration with every key that has no default, also in optional sections.
    /// Errors quote it for missing keys. Its values also replace unparsable ones, so that the
    /// remaining keys can still be checked.
    const EXAMPLE: &'static str;

    /// Validates the settings and returns every problem.
    fn problems(&self) -> Problems;
}

/// Why a configuration could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error("cannot read {0}: {1}")]
    Unreadable(PathBuf, std::io::Error),
    /// The file's path, or a setting, is the text of a file.
    #[error("{0}: {1}")]
    TextAsPath(String, TextAsPath),
    /// The file is not TOML. Lines count from 1.
    #[error("{0}: line {1}: {2}")]
    Syntax(PathBuf, usize, String),
    /// Keys are unknown, missing or invalid.
    #[error(transparent)]
    Settings(#[from] Problems),
}

/// Loads a configuration from `path`, environment variables `PREFIX_SECTION__KEY`, and `overrides`
/// of the form `("section.key", "value")`.
///
/// Values of variables and overrides are parsed as TOML, or else taken as strings. For example:
/// `listen=127.0.0.1:7000`, `limits.streams=100`, `regions=[{name="a", seeds=["b:1"]}]`.
pub fn load<T: Settings>(
    path: Option<&Path>,
    env_prefix: &str,
    overrides: &[(String, String)],
) -> Result<T, Error> {
    path.map(check_path).transpose().map_err(|why| Error::TextAsPath("--config".to_owned(), why))?;

    // A variable that is not Unicode cannot be one of ours.
    let env = std::env::vars_os().filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)));
    let read =
        |path: &Path| crate::files::read_text(path).map_err(|error| Error::Unreadable(path.into(), error));
    let text = path.map(read).transpose()?;
    from_sources(path.zip(text.as_deref()), env_prefix, env, overrides)
}

/// [`load`] with every source injected: the file's name and text, and the environment.
pub fn from_sources<T: Settings>(
    file: Option<(&Path, &str)>,
    env_prefix: &str,
    env: impl Iterator<Item = (String, String)>,
    overrides: &[(String, String)],
) -> Result<T, Error> {
    let mut merged = Merged { file: "no --config".to_owned(), ..Merged::default() };
    if let Some((path, text)) = file {
        merged.file = path.display().to_string();
        merged.table = text.parse().map_err(|error| syntax(path, text, &error))?;
    }
    let prefix = format!("{env_prefix}_");
    let mut env: Vec<_> = env.filter(|(name, _)| name.starts_with(&prefix)).collect();
    env.sort();
    for (name, value) in env {
        let key = name[prefix.len()..].to_lowercase().replace("__", ".");
        merged.set(&key, &value, format!("environment variable {name}"));
    }
    for (key, value) in overrides {
        merged.set(key, value, format!("flag --set {key}"));
    }
    if let Some(setting) = setting_with_a_key(&merged.table) {
        return Err(Error::TextAsPath(setting, TextAsPath));
    }
    Ok(merged.read()?)
}

/// The first setting whose value is a secret key. Settings take only the paths of keys, and a later
/// error would quote the value.
fn setting_with_a_key(table: &Table) -> Option<String> {
    fn below(value: &Value) -> Option<String> {
        match value {
            Value::String(text) => contains_key(text).then(String::new),
            Value::Array(items) => items.iter().find_map(below),
            Value::Table(table) => setting_with_a_key(table).map(|rest| format!(".{rest}")),
            _ => None,
        }
    }
    table.iter().find_map(|(name, value)| Some(format!("{name}{}", below(value)?)))
}

/// The effective configuration as TOML, for `--dump-config`.
pub fn dump<T: Serialize>(config: &T) -> String {
    toml::to_string_pretty(config)
        .unwrap_or_else(|error| format!("# cannot print the configuration as TOML: {error}\n"))
}

fn syntax(path: &Path, text: &str, error: &toml::de::Error) -> Error {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    let line = before.matches('\n').count();

    let mut reason = error.message().to_owned();
    let is_header = text.lines().nth(line).is_some_and(|line| line.trim_start().starts_with('['));
    if is_header && reason.contains("duplicate key") {
        reason += ". A section `[NAME]` can appear only once. In a list of sections, every entry begins \
                   with `[[NAME]]`";
    }
    Error::Syntax(path.to_owned(), line + 1, reason + &pi_types::text::paste_hint(text))
}

/// The merged sources, and the origin of each overridden key.
#[derive(Default)]
struct Merged {
    table: Table,
    origins: BTreeMap<String, String>,
    file: String,
    problems: Problems,
}

impl Merged {
    fn set(&mut self, key: &str, text: &str, origin: String) {
        match insert(&mut self.table, key, parse_value(text)) {
            Ok(()) => _ = self.origins.insert(key.to_owned(), origin),
            Err(reason) => self.problems.push(Problem { origin, ..Problem::new(key, reason) }),
        }
    }

    /// Deserializes and validates the settings. serde stops at the first bad key, so this replaces
    /// that key with the example's value and retries. Problems that such a replacement may have
    /// caused are not reported.
    fn read<T: Settings>(mut self) -> Result<T, Problems> {
        let mut values = Value::Table(std::mem::take(&mut self.table));
        let mut reported: Vec<String> =
            self.problems.iter().map(|problem| problem.key().to_owned()).collect();
        let read = loop {
            let error = match serde_path_to_error::deserialize::<_, T>(values.clone()) {
                Ok(settings) => break Some(settings),
                Err(error) => error,
            };
            let (problem, mut path) = unreadable::<T>(&error);
            let key = problem.key().to_owned();
            let replacement = example::<T>(&path);
            let is_new = !reported.contains(&key);
            if is_new {
                self.report(problem);
                reported.push(key);
            }
            // Without a replacement, drop the whole list: removing one element would shift indexes.
            while replacement.is_none() && matches!(path.last(), Some(Segment::Seq { .. })) {
                path.pop();
            }
            if !is_new || self.problems.0.len() >= REPORTED_MAX || !replace(&mut values, &path, replacement) {
                break None;
            }
        };
        let found = read.as_ref().map(T::problems).unwrap_or_default();
        for problem in
            found.0.into_iter().filter(|problem| !reported.iter().any(|key| problem.is_caused_by(key)))
        {
            self.report(problem);
        }
        match read {
            Some(settings) if self.problems.is_empty() => Ok(settings),
            _ => Err(self.problems),
        }
    }

    /// Adds a problem, labelled with the source that set its key.
    fn report(&mut self, problem: Problem) {
        // An override may have set the whole section that contains the key.
        let set_by = self.origins.iter().rev().find(|(set, _)| within(problem.key(), set));
        let origin = set_by.map_or(self.file.clone(), |(_, origin)| origin.clone());
        self.problems.push(Problem { origin, ..problem });
    }
}

/// Sets a key by its dotted path, creating sections as needed.
fn insert(mut table: &mut Table, key: &str, value: Value) -> Result<(), &'static str> {
    let mut parts: Vec<_> = key.split('.').collect();
    if parts.iter().any(|part| part.is_empty()) {
        return Err("invalid setting name: a section or key is empty. Expected SECTION.KEY");
    }
    let last = parts.pop().unwrap_or_default();
    for part in parts {
        let section = table.entry(part).or_insert_with(|| Value::Table(Table::new()));
        table = section
            .as_table_mut()
            .ok_or("invalid setting name: in SECTION.KEY, SECTION must be a configuration section")?;
    }
    table.insert(last.to_owned(), value);
    Ok(())
}

/// Converts a deserialization error to a problem and the path of its key.
fn unreadable<T: Settings>(error: &serde_path_to_error::Error<toml::de::Error>) -> (Problem, Vec<Segment>) {
    let is_key_or_index = |step: &&Segment| matches!(step, Segment::Map { .. } | Segment::Seq { .. });
    let mut path: Vec<Segment> = error.path().iter().filter(is_key_or_index).cloned().collect();

    let reason = error.inner().message();
    // serde reports a missing key only as text, and with the path of its section.
    let missing = reason.strip_circumfix("missing field `", '`');
    path.extend(missing.map(|key| Segment::Map { key: key.to_owned() }));
    let reason = match (missing, example::<T>(&path)) {
        (Some(name), Some(value)) => format!("missing; for example: {name} = {value}"),
        (Some(_), None) => "missing".to_owned(),
        (None, _) => reason.to_owned(),
    };
    (Problem::new(key_of(&path), reason), path)
}

/// Formats a path as a key, such as `regions[0].name`.
fn key_of(path: &[Segment]) -> String {
    path.iter().fold(String::new(), |text, step| match step {
        Segment::Seq { index } => format!("{text}[{index}]"),
        Segment::Map { key } if text.is_empty() => key.clone(),
        Segment::Map { key } => format!("{text}.{key}"),
        Segment::Enum { .. } | Segment::Unknown => text,
    })
}

/// The example's value at `path`. The first element of a list stands for every index.
fn example<T: Settings>(path: &[Segment]) -> Option<Value> {
    let example: Table = T::EXAMPLE.parse().expect("the example is TOML: a test of each program loads it");
    path.iter().try_fold(Value::Table(example), |at, step| match step {
        Segment::Map { key } => at.get(key).cloned(),
        _ => at.get(0).cloned(),
    })
}

/// Sets the value at `path`, or removes the key for `None`. Returns false if that is impossible.
fn replace(at: &mut Value, path: &[Segment], value: Option<Value>) -> bool {
    match (at, path) {
        (Value::Table(table), [Segment::Map { key }]) => {
            match value {
                Some(value) => _ = table.insert(key.clone(), value),
                None => _ = table.remove(key),
            }
            true
        }
        (at, []) => value.map(|value| *at = value).is_some(),
        (Value::Table(table), [Segment::Map { key }, rest @ ..]) => {
            table.get_mut(key).is_some_and(|at| replace(at, rest, value))
        }
        (Value::Array(items), [Segment::Seq { index }, rest @ ..]) => {
            items.get_mut(*index).is_some_and(|at| replace(at, rest, value))
        }
        _ => false,
    }
}

fn parse_value(text: &str) -> Value {
    // A second key can only come from a line break in the text, which is then a plain string.
    let table = format!("value = {text}").parse::<Table>().ok().filter(|table| table.len() == 1);
    table.and_then(|mut table| table.remove("value")).unwrap_or_else(|| text.into())
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Sample {
        listen: String,
        #[serde(default)]
        limits: Limits,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        tiers: Vec<Limits>,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Limits {
        streams: u32,
        names: Vec<String>,
    }

    impl Settings for Sample {
        const EXAMPLE: &'static str = "listen = 'a:1'";

        fn problems(&self) -> Problems {
            let mut problems = Problems::default();
            problems.within("limits.streams", self.limits.streams.into(), 0..=9);
            let named = self.limits.names.len();
            if named > self.limits.streams as usize {
                let most = Problem::found("limits.names", named, "at most limits.streams");
                problems.push(most.against("limits.streams"));
            }
            problems
        }
    }

    fn sample(file: &str, env: &[(&str, &str)], flags: &[(&str, &str)]) -> Result<Sample, String> {
        let env = env.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        let flags: Vec<_> = flags.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        from_sources(Some((Path::new("pi.toml"), file)), "PI_TEST", env, &flags).map_err(|e| e.to_string())
    }

    const FILE: &str = "listen = 'a:1'\n[limits]\nstreams = 1\n";

    #[test]
    fn flags_win_over_the_environment_which_wins_over_the_file() {
        let env = [("PI_TEST_LIMITS__STREAMS", "2"), ("PI_TEST_LISTEN", "b:2"), ("PI_TESTING", "x")];
        let config = sample(FILE, &env, &[("listen", "127.0.0.1:3"), ("limits.names", r#"["x"]"#)]).unwrap();
        assert_eq!(config.listen, "127.0.0.1:3");
        assert_eq!(config.limits, Limits { streams: 2, names: vec!["x".to_owned()] });
    }

    #[test]
    fn an_error_names_source_key_and_what_was_found_and_expected() {
        let error = sample("listen = 'a:1'\n[limits]\nstreams = 'many'\n", &[], &[]).unwrap_err();
        assert_eq!(error, "pi.toml: key `limits.streams`: invalid type: string \"many\", expected u32");
        let error = sample(FILE, &[("PI_TEST_LIMITS__STREAMS", "-1")], &[]).unwrap_err();
        assert!(
            error.starts_with("environment variable PI_TEST_LIMITS__STREAMS: key `limits.streams`: "),
            "{error}"
        );
        let error = sample(FILE, &[], &[("limits.names", "[1]")]).unwrap_err();
        assert!(error.starts_with("flag --set limits.names: key `limits.names[0]`: "), "{error}");
    }

    #[test]
    fn unknown_and_missing_keys_and_broken_files_are_refused() {
        let error = sample(FILE, &[], &[("limits.stream", "1")]).unwrap_err();
        assert!(error.contains("flag --set limits.stream: key `limits.stream`: unknown field"), "{error}");
        let error = sample("", &[], &[]).unwrap_err();
        assert_eq!(error, "pi.toml: key `listen`: missing; for example: listen = \"a:1\"");
        let error = sample("listen = 'a:1'\n[limits\n", &[], &[]).unwrap_err();
        assert!(error.starts_with("pi.toml: line 2: "), "{error}");
        let error = load::<Sample>(Some(Path::new("/nonexistent/pi.toml")), "PI_TEST", &[]).unwrap_err();
        assert!(error.to_string().starts_with("cannot read /nonexistent/pi.toml"), "{error}");
    }

    #[test]
    fn an_override_is_split_at_the_first_equals_sign() {
        assert_eq!(key_value("a.b=c=d"), Ok(("a.b".to_owned(), "c=d".to_owned())));
        assert!(key_value("a.b").unwrap_err().contains("KEY=VALUE"));
    }

    #[test]
    fn all_problems_are_reported_with_their_sources() {
        let file = "listne = 'a:1'\n[limits]\nstream = 1\nnames = [1, 2]\n";
        let error =
            sample(file, &[("PI_TEST_LIMITS__STREAMS", "10")], &[("limits.names.x", "1")]).unwrap_err();
        let reported: Vec<_> = error.lines().collect();
        assert_eq!(reported[0], "6 settings are missing or invalid:");
        for (line, expected) in reported[1..].iter().zip([
            "  flag --set limits.names.x: key `limits.names.x`: invalid setting name: in SECTION.KEY, \
             SECTION must be a configuration section",
            "  pi.toml: key `limits.names[0]`: invalid type: integer `1`, expected a string",
            "  pi.toml: key `limits.stream`: unknown field `stream`, expected `streams` or `names`",
            "  pi.toml: key `listne`: unknown field `listne`, expected one of `listen`, `limits`, `tiers`",
            "  pi.toml: key `listen`: missing; for example: listen = \"a:1\"",
            "  environment variable PI_TEST_LIMITS__STREAMS: key `limits.streams`: found 10, expected 0 to 9",
        ]) {
            assert_eq!(*line, expected);
        }
    }

    #[test]
    fn an_unparsable_key_causes_no_follow_up_problems() {
        let of = |streams: &str| {
            let file = format!("listen = 'a:1'\n[limits]\nnames = ['a', 'b']\nstreams = {streams}\n");
            sample(&file, &[], &[]).unwrap_err()
        };
        assert_eq!(of("1"), "pi.toml: key `limits.names`: found 2, expected at most limits.streams");
        // `streams` falls back to 0, which must not cause a second problem about `names`.
        assert_eq!(of("'2'"), "pi.toml: key `limits.streams`: invalid type: string \"2\", expected u32");
    }

    #[test]
    fn the_number_of_reported_problems_is_limited() {
        let file: String = (0..1_000).map(|key| format!("key{key} = 1\n")).collect();
        let error = sample(&file, &[], &[]).unwrap_err();
        assert_eq!(error.lines().count(), REPORTED_MAX + 1);
    }

    #[test]
    fn a_dumped_configuration_loads_unchanged() {
        let config = sample(FILE, &[], &[]).unwrap();
        assert_eq!(sample(&dump(&config), &[], &[]).unwrap(), config);
    }

    #[test]
    fn a_mix_up_of_section_list_and_value_is_refused() {
        for (text, cause) in [
            ("[tiers]\nstreams = 1", "key `tiers`: invalid type: map, expected a sequence"),
            ("[[tiers]]\n[tiers]", "every entry begins with `[[NAME]]`"),
            ("[[limits]]\nstreams = 1", "key `limits[0]`: invalid type: map"),
            ("limits = 1", "key `limits`: invalid type: integer"),
            ("[[tiers]]\nnames = 'a'", "key `tiers[0].names`: invalid type: string"),
            ("[limits]\nstreams = [1]", "key `limits.streams`: invalid type: sequence"),
        ] {
            let error = sample(&format!("listen = 'a:1'\n{text}"), &[], &[]).unwrap_err();
            assert!(error.contains(cause) && error.lines().count() == 1, "{text}: {error}");
        }
    }
}
