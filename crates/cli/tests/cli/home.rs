//! Runs the `pi` binary with a temporary home directory and a clean environment.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use pi_test_support::{CommandOutput, Exit};
use tempfile::TempDir;

use crate::fake::Fake;

/// The start of every warning of `pi`.
pub const WARNING: &str = "Warning: ";

/// A home directory, and the variables that `pi` runs with.
pub struct Home {
    pub directory: TempDir,
    vars: Vec<(String, String)>,
}

impl Home {
    pub fn new() -> Home {
        Home { directory: TempDir::new().expect("a temporary directory"), vars: Vec::new() }
    }

    pub fn var(mut self, name: &str, value: impl Into<String>) -> Home {
        self.vars.push((name.to_owned(), value.into()));
        self
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes a file and creates its parent directories.
    pub fn file(&self, name: &str, text: &str, mode: u32) -> PathBuf {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().expect("a file has a directory")).unwrap();
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        path
    }

    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    pub fn pi(&self, args: &[&str]) -> CommandOutput {
        self.pi_with(args, "", self.directory.path())
    }

    pub fn pi_stdin(&self, args: &[&str], stdin: &str) -> CommandOutput {
        self.pi_with(args, stdin, self.directory.path())
    }

    /// Runs `pi` with the words of `line`.
    pub fn run(&self, line: &str) -> CommandOutput {
        self.run_stdin(line, "")
    }

    pub fn run_stdin(&self, line: &str, stdin: &str) -> CommandOutput {
        self.pi_stdin(&Vec::from_iter(line.split(' ')), stdin)
    }

    /// `pi` in this home directory.
    pub fn command(&self) -> Command {
        self.program(env!("CARGO_BIN_EXE_pi"))
    }

    fn program(&self, name: &str) -> Command {
        let mut command = Command::new(name);
        command.env_clear().env("HOME", self.directory.path()).envs([pi_test_report::CLOSED_PROXY]);
        #[cfg(target_os = "linux")]
        command.env("LD_PRELOAD", clock_without_pauses());
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default()).envs(self.vars.clone());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Starts `pi`, with all its streams piped.
    pub fn start(&self, args: &[&str], directory: &Path) -> Child {
        self.command().args(args).current_dir(directory).spawn().expect("pi starts")
    }

    /// Starts a shell command on a pseudo-terminal. `$PI` is the path of `pi`.
    pub fn start_on_terminal(&self, line: &str) -> Child {
        self.program("script")
            .args(["--quiet", "--return", "--echo=always", "--command", line, "/dev/null"])
            .current_dir(self.directory.path())
            .env("PI", env!("CARGO_BIN_EXE_pi"))
            .spawn()
            .expect("script starts")
    }

    pub fn pi_with(&self, args: &[&str], stdin: &str, directory: &Path) -> CommandOutput {
        let mut child = self.start(args, directory);
        // `pi` may exit without reading stdin, so ignore a broken pipe.
        let _ = child.stdin.take().expect("piped").write_all(stdin.as_bytes());
        let ran = CommandOutput::from(child.wait_with_output().expect("pi ends"));
        assert!(!matches!(ran.code, Exit::Signal(_)), "{ran:#?}");
        ran.without_waiting_notes()
    }
}

/// Returns the path of a library that stops `pi`'s clock while the machine pauses. Some of `pi`'s
/// timeouts are short, and no option changes them.
#[cfg(target_os = "linux")]
fn clock_without_pauses() -> String {
    use std::fs::File;
    use std::os::fd::AsRawFd;
    use std::sync::LazyLock;

    // The directory is deleted immediately, so nothing stays behind. `pi` reaches the open file
    // through `/proc`.
    static LIBRARY: LazyLock<File> = LazyLock::new(|| {
        let directory = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
        File::open(pi_test_support::preload::without_pauses(directory.path(), "pi").unwrap()).unwrap()
    });
    format!("/proc/{}/fd/{}", std::process::id(), LIBRARY.as_raw_fd())
}

/// Configures `fake` as the gateway, without a credential or a region.
pub fn client_of(fake: &Fake) -> Home {
    Home::new().var("PI_SERVER", &fake.address).var("PI_INSECURE_PLAINTEXT", "true")
}

/// Configures the tenant `acme` to use `fake`, with `us-central1` as its region.
pub fn home_of(fake: &Fake) -> Home {
    client_of(fake).var("PI_TOKEN", "insecure:acme").var("PI_REGION", "us-central1")
}

/// The tenant of [`home_of`], in a cluster that also has `eu-west1`.
pub fn two_regions() -> Home {
    home_of(&Fake::start(&["eu-west1", "us-central1"], &[]))
}

/// Creates a secret with the login `bob:pw`.
pub fn create(home: &Home, name: &str, more: &[&str]) -> CommandOutput {
    let args = ["secret", "create", name, "--docker-username=bob", "--docker-password-stdin"];
    home.pi_stdin(&[&args[..], more].concat(), "pw\n")
}

/// The manifest of a secret with this payload as `stringData`.
pub fn secret_manifest(name: &str, payload: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Secret\ntype: kubernetes.io/dockerconfigjson\nmetadata: {{name: {name}}}\n\
         stringData: {{.dockerconfigjson: '{payload}'}}\n"
    )
}

/// The manifests of the secrets `s1`, `s2` and so on with these numbers.
pub fn numbered_manifests(numbers: impl IntoIterator<Item = u32>) -> String {
    let manifest =
        |number| secret_manifest(&format!("s{number}"), r#"{"auths":{"r.io":{"auth":"Ym9iOnB3"}}}"#);
    numbers.into_iter().map(manifest).collect::<Vec<_>>().join("---\n")
}

/// Returns a function that reads the next line of `output`, with a 30 s timeout.
pub fn lines_of(output: impl Read + Send + 'static) -> impl Fn() -> String {
    let (sender, lines) = mpsc::sync_channel(1_000);
    let mut reader = BufReader::new(output).lines().map_while(Result::ok);
    std::thread::spawn(move || reader.try_for_each(|line| sender.send(line)));
    move || lines.recv_timeout(Duration::from_secs(30)).expect("pi prints a line")
}
