//! One `bash` for all blocks of a page, so that variables last as in a reader's terminal.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use pi_e2e::ControlPlane;
use pi_test_support::preload;
use tempfile::TempDir;

/// For each line of input, runs the file `$1/block` and prints a line. The exit code of each failed
/// command goes to `$1/failures`.
const DRIVER: &str = r#"
trap 'echo $? >>"$1/failures"' ERR
while read -r _; do
    : >"$1/failures"
    source "$1/block" </dev/null >"$1/output" 2>&1
    echo
done
"#;

/// The result of a block.
pub struct Ran {
    /// Standard output and standard error, in the order in which they were written.
    pub output: String,
    /// The exit codes of the commands that failed.
    pub failures: Vec<i32>,
}

/// A running `bash`.
pub struct Shell {
    bash: Child,
    stdout: BufReader<ChildStdout>,
    /// Holds the files of [`DRIVER`].
    files: TempDir,
    /// Texts of the page, and what the test uses instead.
    substitutions: Vec<(String, String)>,
}

impl Shell {
    /// Starts in `home`. Of the test's environment, only `PATH` is passed on. The plugins get a
    /// slow clock, so that no pull has to be repeated on a busy machine.
    pub fn start(home: &Path) -> Self {
        let files = tempfile::tempdir().unwrap();
        let mut command = Command::new("bash");
        command.args(["-c", DRIVER, "bash"]).arg(files.path()).current_dir(home);
        command.env_clear().env("HOME", home).env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.envs(ControlPlane::CLIENT_VARIABLES);
        command.env("LD_PRELOAD", preload::slow_clock(files.path(), &preload::PLUGINS).unwrap());

        let mut bash = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("bash starts");
        let stdout = BufReader::new(bash.stdout.take().unwrap());
        Self { bash, stdout, files, substitutions: Vec::new() }
    }

    /// Replaces `written` by `used` in commands, and the reverse in their output.
    pub fn substitute(&mut self, written: &str, used: &str) {
        self.substitutions.push((written.to_owned(), used.to_owned()));
    }

    /// Whether the commands name a path of the system that has no substitute.
    pub fn names_system_files(&self, commands: &str) -> bool {
        let written = self.substitutions.iter().map(|(written, _)| written);
        let rest = written.fold(commands.to_owned(), |rest, written| rest.replace(written, ""));
        ["/etc/", "/mnt/", "/run/", "/usr/", "/var/"].iter().any(|dir| rest.contains(dir))
    }

    /// Runs a block to its end, also after a command has failed.
    pub fn run(&mut self, commands: &str) -> Ran {
        // Without the final `true`, `source` would report the last failure a second time.
        let mut block = format!("{commands}\ntrue\n");
        for (written, used) in &self.substitutions {
            block = block.replace(written, used);
        }
        fs::write(self.files.path().join("block"), block).unwrap();

        writeln!(self.bash.stdin.as_mut().unwrap()).unwrap();
        let answer_bytes = self.stdout.read_line(&mut String::new()).unwrap();
        assert!(answer_bytes > 0, "bash exited in:\n{commands}");

        let read = |name: &str| fs::read_to_string(self.files.path().join(name)).unwrap();
        let mut output = read("output");
        for (written, used) in &self.substitutions {
            output = output.replace(used, written);
        }
        Ran { output, failures: read("failures").lines().map(|code| code.parse().unwrap()).collect() }
    }

    /// Runs commands that must succeed, and returns their output.
    pub fn must_run(&mut self, commands: &str) -> String {
        let ran = self.run(commands);
        assert!(ran.failures.is_empty(), "{commands}\n{}", ran.output);
        ran.output
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // Waiting closes the input, which ends the driver's loop.
        let _ = self.bash.wait();
    }
}
