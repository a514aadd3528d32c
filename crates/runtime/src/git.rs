//! Keeps files with keys out of Git. Only Git decides what it ignores: this file asks it, and
//! appends rules, but interprets none.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use pi_types::terminal::shell_word;
use rustix::fs::{Mode, OFlags};

use crate::bounded;

use crate::directory::parent_dir;

/// The file with the rules of a directory.
pub const RULES_FILE: &str = ".gitignore";

/// Why a file could end up in a commit.
#[derive(Debug, thiserror::Error)]
enum Exposed {
    #[error("Git tracks it. Run `git rm --cached {0}`, and replace the key if it was ever pushed")]
    Tracked(String),
    #[error("Git cannot confirm that it ignores the file ({0}). Do not commit it")]
    Unconfirmed(#[from] io::Error),
}

/// Makes Git ignore the file at `path`, which need not exist yet. Warns on stderr if that fails.
pub fn keep_out(path: &Path) {
    if let Err(why) = ignore(path) {
        _ = writeln!(io::stderr(), "warning: {} holds a key, and {why}", path.display());
    }
}

/// Whether Git ignores the file at `path`. `None` if it cannot tell, as outside a repository.
pub fn ignores(path: &Path) -> Option<bool> {
    is_ignored(parent_dir(path), Path::new(path.file_name()?), &[]).ok()
}

/// Whether Git tracks the file at `path`, which need not exist. False if Git cannot tell.
pub fn tracks(path: &Path) -> bool {
    let (Ok(dir), Some(name)) = (parent_dir(path).canonicalize(), path.file_name()) else { return false };
    let words = ["--literal-pathspecs", "ls-files", "--error-unmatch"];
    is_in_repository(&dir) && ask(&dir, &words, Path::new(name)).unwrap_or(false)
}

/// Appends a rule to the `.gitignore` of `dir`, unless that has the same line.
pub fn add_rule(dir: &Path, rule: &str) -> io::Result<()> {
    let rules = bounded::read(&dir.join(RULES_FILE)).unwrap_or_default();
    if String::from_utf8_lossy(&rules).lines().any(|line| line == rule) { Ok(()) } else { append(dir, rule) }
}

/// The rule that matches exactly `path`, which is relative to the directory of the rules.
pub fn rule_for(path: &Path) -> String {
    let escape = |c: char| match c {
        '\\' | '*' | '?' | '[' | ' ' => format!("\\{c}"),
        // A rule is one line of text.
        '\n' | '\r' | char::REPLACEMENT_CHARACTER => "*".to_owned(),
        _ => c.to_string(),
    };
    format!("/{}", path.display()).chars().map(escape).collect()
}

fn ignore(path: &Path) -> Result<(), Exposed> {
    // The caller fails to write such a path, and reports that.
    let (Ok(dir), Some(name)) = (parent_dir(path).canonicalize(), path.file_name()) else {
        return Ok(());
    };
    let name = Path::new(name);
    let rule = rule_for(name);

    // Outside a repository, add the rule only if a `.gitignore` exists: `git init` may follow.
    if !is_in_repository(&dir) {
        return if dir.join(RULES_FILE).exists() { Ok(add_rule(&dir, &rule)?) } else { Ok(()) };
    }

    let ignores = |options| is_ignored(&dir, name, options);
    if ignores(&[]).inspect_err(|_| _ = add_rule(&dir, &rule))? {
        return Ok(());
    }
    // The last rule in the file's own directory wins over all others.
    if !ignores(&["--no-index"])? {
        append(&dir, &rule)?;
    }
    if ignores(&[])? {
        Ok(())
    } else {
        Err(Exposed::Tracked(shell_word(&path.to_string_lossy()).to_string()))
    }
}

fn is_in_repository(dir: &Path) -> bool {
    dir.ancestors().any(|dir| dir.join(".git").exists())
}

/// A tracked file counts as ignored only with the option `--no-index`.
fn is_ignored(dir: &Path, name: &Path, options: &[&str]) -> io::Result<bool> {
    ask(dir, &[&["check-ignore", "--quiet"], options].concat(), name)
}

/// Runs a Git command that answers a question about the file `name` with its exit code.
fn ask(dir: &Path, words: &[&str], name: &Path) -> io::Result<bool> {
    let mut git = Command::new("git");
    // Turn off `core.fsmonitor`: a repository could use it to run any program.
    git.arg("-C").arg(dir).args(["-c", "core.fsmonitor="]);
    git.args(words).arg(Path::new(".").join(name));
    // Inside a Git hook, these variables would select the hook's repository instead of `dir`'s.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");

    // An empty pipe, because `/dev/null` may not exist.
    let output = git.stdin(Stdio::piped()).output();
    let output = output.map_err(|error| io::Error::other(format!("cannot run git: {error}")))?;
    match output.status.code() {
        Some(0) => Ok(true),
        Some(1) => Ok(false),
        _ => Err(io::Error::other(
            String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or("it failed"),
        )),
    }
}

fn append(dir: &Path, rule: &str) -> io::Result<()> {
    let path = dir.join(RULES_FILE);
    let lacks_newline =
        bounded::read(&path).is_ok_and(|rules| rules.last().is_some_and(|last| *last != b'\n'));
    let line = format!("{}{rule}\n", if lacks_newline { "\n" } else { "" });

    // Git ignores a `.gitignore` that is a symbolic link, so do not write through one.
    let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::open(&path, flags, Mode::RUSR | Mode::WUSR)
        .map_err(io::Error::from)
        .and_then(|file| File::from(file).write_all(line.as_bytes()))
        .map_err(|error| io::Error::other(format!("cannot write {}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::files::{self, Existing};

    fn git(dir: &Path, args: &[&str]) -> String {
        let output = Command::new("git").current_dir(dir).args(args).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn git_takes_no_key_whatever_its_name_and_the_rules() {
        for rules in ["", "*\n!*/\n!*.yaml", "/a.yaml\n!/a.yaml\n"] {
            let repository = tempfile::tempdir().unwrap();
            let dir = repository.path();
            git(dir, &["init"]);
            fs::create_dir(dir.join("sub")).unwrap();
            fs::write(dir.join(RULES_FILE), rules).unwrap();
            fs::write(dir.join("public.yaml"), "text").unwrap();

            for name in ["a.yaml", "sub/a.yaml", "*.yaml", "-[a] ", ":!#.yaml", "two\nlines.yaml"] {
                files::create_key(&dir.join(name), b"text").unwrap();
                files::write_key(&dir.join(format!("{name}2")), b"text", Existing::Replace).unwrap();
            }
            files::create_key(&dir.join("public.yaml"), b"text").unwrap_err();

            git(dir, &["add", "--all"]);
            assert_eq!(git(dir, &["grep", "--cached", "-l", "text"]), "public.yaml\n", "{rules}");
        }
    }

    #[test]
    fn a_tracked_key_and_unusable_rules_are_reported() {
        let repository = tempfile::tempdir().unwrap();
        let dir = repository.path();
        git(dir, &["init"]);
        fs::write(dir.join("key"), "text").unwrap();
        git(dir, &["add", "key"]);
        for _ in 0..2 {
            assert!(matches!(ignore(&dir.join("key")), Err(Exposed::Tracked(_))));
            assert_eq!(fs::read_to_string(dir.join(RULES_FILE)).unwrap(), "/key\n");
        }

        fs::remove_file(dir.join(RULES_FILE)).unwrap();
        std::os::unix::fs::symlink("key", dir.join(RULES_FILE)).unwrap();
        assert!(matches!(ignore(&dir.join("other")), Err(Exposed::Unconfirmed(_))));
        assert_eq!(fs::read_to_string(dir.join("key")).unwrap(), "text");
    }
}
