//! No option of `pi` is silently ignored.
//!
//! The test takes all commands and options from `pi` itself. It runs each command line of
//! `cases.rs` with and without each option, against the server in `recorder.rs`. The option must
//! change the requests, the output, a file or the exit code, or get a warning that it has no
//! effect. A new command fails the test until it has a line, and a new option until it has a value.

mod cases;
mod recorder;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;

use pi_e2e::Exit;
use pi_e2e::command::program;
use pi_e2e::mask::replace_pattern;
use pi_test_support::is_waiting_note;
use tempfile::TempDir;

use self::cases::{COMPANIONS, EXCUSED, FILES, LINES, VALUES};
use self::recorder::{Recorder, identity};

#[test]
fn every_option_takes_effect_is_refused_or_is_reported_as_unused() {
    let bench = Bench::new();
    let tree = tree(&bench);
    assert!(tree.len() > 80 && tree[""].len() > 10, "{tree:?}");

    let is_group = |path: &str| tree.keys().any(|other| other != path && is_below(other, path));
    let is_tried = |path: &str| LINES.iter().any(|line| is_below(line, path)) || is_excused(path, "*");
    let untried = tree.keys().filter(|path| !is_group(path) && !is_tried(path));
    let mut problems = Vec::from_iter(untried.map(|path| format!("pi {path}: add a line to LINES")));

    for line in LINES {
        let plain = bench.run(line);
        assert!(plain.code != Exit::Usage, "pi {line}: {plain:#?}");
        assert_eq!(plain, bench.run(line), "pi {line} must behave equally in each run");

        // Each option stands directly after the command that defines it.
        for (path, options) in tree.iter().filter(|(path, _)| is_below(line, path)) {
            for option in options.iter().filter(|option| !is_excused(line, &option.name)) {
                let problem = bench.try_option(line, &plain, path, option).err();
                problems.extend(problem.map(|it| format!("pi {line}: {} {it}", option.name)));
            }
        }
    }
    assert!(problems.is_empty(), "{} problems:\n{}", problems.len(), problems.join("\n"));
}

/// An option on a help page.
#[derive(Debug)]
struct Documented {
    name: String,
    /// The placeholder of its value, such as `FILE`. Empty for a flag.
    placeholder: String,
}

/// The options of each command. The global ones have the empty path.
fn tree(bench: &Bench) -> BTreeMap<String, Vec<Documented>> {
    let options = |line: &str| {
        let page = bench.run(line).effects.out;
        let after_examples = page.rsplit("\nUsage: ").next().unwrap();
        after_examples.lines().filter_map(documented).collect()
    };

    // The reference also has the commands that the help does not list.
    let reference = bench.run("internal-docs").effects.out;
    let paths = reference.lines().filter_map(|line| line.strip_circumfix("## `pi ", '`'));
    let commands = paths.map(|path| (path.to_owned(), options(&format!("{path} --help"))));
    commands.chain([(String::new(), options("options"))]).collect()
}

/// Reads a line such as `  -o, --output <FORMAT>  Output format`.
fn documented(line: &str) -> Option<Documented> {
    let spelling = line.get(6..).filter(|rest| rest.starts_with("--"))?.split("  ").next()?;
    let (name, value) = spelling.split_once([' ', '[']).unwrap_or((spelling, ""));
    let placeholder = value.trim_matches(['<', '>']).to_owned();
    (!["--help", "--version"].contains(&name)).then(|| Documented { name: name.to_owned(), placeholder })
}

/// Whether `line` starts with the words of `path`.
fn is_below(line: &str, path: &str) -> bool {
    path.is_empty() || format!("{line} ").starts_with(&format!("{path} "))
}

fn is_excused(line: &str, option: &str) -> bool {
    let covers = |options: &str| options.split(' ').any(|it| it == option || it == "*");
    EXCUSED.iter().any(|(path, options)| is_below(line, path) && covers(options))
}

/// The first entry for this command line and one of `keys`.
fn look_up<'a>(table: &[(&str, &str, &'a str)], line: &str, keys: &[&str]) -> Option<&'a str> {
    table.iter().find(|(path, key, _)| is_below(line, path) && keys.contains(key)).map(|entry| entry.2)
}

/// All that can be seen of one run, without the parts that are random.
#[derive(Clone, Debug, PartialEq)]
struct Run {
    code: Exit,
    err: String,
    effects: Effects,
}

#[derive(Clone, Debug, PartialEq)]
struct Effects {
    out: String,
    requests: BTreeSet<String>,
    files: BTreeMap<String, String>,
}

/// Runs each command line with the same files and the same answers.
struct Bench {
    dir: TempDir,
    recorder: Recorder,
}

impl Bench {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), recorder: Recorder::start() }
    }

    /// Adds the option after `path`, or removes it if the line has it. `plain` is the line's run.
    fn try_option(&self, line: &str, plain: &Run, path: &str, option: &Documented) -> Result<(), &str> {
        let Documented { name, placeholder } = option;
        let others = Vec::from_iter(line.split(' ').filter(|word| word.split('=').next() != Some(name)));
        if others.join(" ") != line {
            return if self.run(&others.join(" ")) == *plain { Err("is ignored") } else { Ok(()) };
        }

        let word = match look_up(VALUES, line, &[name, placeholder]) {
            _ if placeholder.is_empty() => name.clone(),
            value => format!("{name}={}", value.ok_or("needs an entry in VALUES")?),
        };
        let companion = look_up(COMPANIONS, line, &[name]);
        let without = companion.map_or_else(|| plain.clone(), |words| self.run(&format!("{line} {words}")));
        let mut with =
            self.run(&format!("{path} {word} {} {}", &line[path.len()..], companion.unwrap_or("")));

        // A suggested command that repeats the option is no effect.
        with.err = with.err.replace(&format!(" {}", self.filled(&word)), "");
        let is_reported = with.err.contains(&format!("{name} has no effect"));
        if is_reported && with.code == Exit::Success && with.effects != without.effects {
            return Err("has an effect, but is reported as unused");
        }
        if with == without { Err("is ignored") } else { Ok(()) }
    }

    fn filled(&self, text: &str) -> String {
        text.replace("$PORT", &self.recorder.port.to_string())
    }

    fn run(&self, line: &str) -> Run {
        let home = self.dir.path().join("home");
        fs::create_dir(&home).unwrap();
        for (name, text) in FILES {
            fs::write(home.join(name), self.filled(text)).unwrap();
            fs::set_permissions(home.join(name), fs::Permissions::from_mode(0o600)).unwrap();
        }

        let mut pi = program("pi");
        pi.args(self.filled(line).split_whitespace()).current_dir(&home).stdin(Stdio::null());
        pi.env_clear()
            .envs([pi_test_report::CLOSED_PROXY])
            .env("HOME", &home)
            .env("DOCKER_CONFIG", &home)
            .env("PI_CONFIG", "config");

        // With the region of a context, a change also asks other regions, and may not await them.
        let output = pi.env("PI_REGION", "us").output().unwrap();

        let effects =
            Effects { out: masked(&output.stdout), requests: self.recorder.take(), files: files(&home) };
        fs::remove_dir_all(&home).unwrap();
        Run { code: output.status.into(), err: masked(&output.stderr), effects }
    }
}

fn files(dir: &Path) -> BTreeMap<String, String> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.display().to_string(), masked(&fs::read(path).unwrap_or_default()))).collect()
}

/// Drops new keys, the times in a token, and the notes that show no effect of an option.
fn masked(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let is_kept = |line: &&str| !is_waiting_note(line) && !line.contains("your shell history");
    let mask = |line: &str| match line {
        _ if line.starts_with("eyJ") => identity(line),
        _ if line.contains("pisk_") => replace_pattern(line, "pisk_*", "<key>"),
        _ if line.contains("PIAK") => replace_pattern(line, "PIAK*", "<key>"),
        _ => line.to_owned(),
    };
    let mut lines = Vec::from_iter(text.lines().filter(is_kept).map(mask));

    // A change is reported when its region answers, and regions answer in any order.
    let is_answer = |line: &str| line.split(' ').any(|word| ["us:", "eu:"].contains(&word));
    lines.split_mut(|line| !is_answer(line)).for_each(<[_]>::sort);
    lines.join("\n")
}
