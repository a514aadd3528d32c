//! The machines of a [`Generated`] cluster behind a real `sshd`, for `pi cluster deploy`, `restart`
//! and `restore`. `machine.sh` takes the place of systemd. `tests/machines/check.sh` tests the same
//! commands with systemd, `sudo` and the packages.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use pi_dev::bin_dir;
use pi_test_support::privileges::may_not_mount;

use crate::command::{output_of, succeed};
use crate::generated::GATEWAY;
use crate::{CommandOutput, Generated, Supervised};

const SSHD: &str = "/usr/sbin/sshd";
const PORT: u16 = 7122;
/// The machines that accept logins. All others are dead.
const MACHINES: [u8; 9] = [1, 2, 3, 4, 5, 6, UNKNOWN_KEY, GATEWAY, GATEWAY + 1];

/// A machine whose host key the operator does not know.
pub const UNKNOWN_KEY: u8 = 7;

/// Machines that have the programs, and nothing else. Dropping it kills all servers.
pub struct Machines {
    /// The first process of a PID namespace, so that the servers end with it.
    _sshd: Supervised,
    /// The operator's directory, and the machines' files.
    pub cluster: Generated,
    /// Has the files of `ssh` and `sshd`.
    dir: PathBuf,
}

impl Machines {
    /// Starts the machines. Skips the test without root or `sshd`.
    pub async fn start() -> Option<Self> {
        if may_not_mount().is_some() || !Path::new(SSHD).exists() {
            pi_test_report::skip("it needs root outside of a container, and the package openssh-server");
            return None;
        }
        let cluster = Generated::empty().unwrap();
        let dir = cluster.root(0);
        write_files(&cluster, &dir);

        fs::create_dir_all("/run/sshd").unwrap();
        let config = dir.join("sshd_config").display().to_string();
        let arguments = ["--pid", "--kill-child", SSHD, "-De", "-f", &config];
        let sshd = Supervised::start(&dir.join("sshd.log"), Path::new("unshare"), &arguments).unwrap();
        sshd.await_logged_times("Server listening", MACHINES.len()).await;
        Some(Self { _sshd: sshd, cluster, dir })
    }

    /// Runs `pi cluster` with these words in the operator's directory, without naming a
    /// configuration. The default for `-f` is `cluster.toml`.
    pub async fn run(&self, words: &str) -> CommandOutput {
        self.run_with(words, &[]).await
    }

    /// Like [`Self::run`], with further environment variables.
    pub async fn run_with(&self, words: &str, variables: &[(&str, &Path)]) -> CommandOutput {
        let mut command = self.cluster.operator().command(&["cluster"]).unwrap();
        command.args(words.split(' ')).current_dir(self.cluster.path(""));
        if !words.contains(" -f ") {
            command.args(["-f", "cluster.toml"]);
        }
        command.env("PATH", self.ssh_dir()).env_remove("PI_CONFIG");
        command
            .env("XDG_STATE_HOME", &self.dir)
            .env("XDG_RUNTIME_DIR", &self.dir)
            .envs(variables.iter().copied());

        let hosts = self.dir.join("hosts");
        output_of(if hosts.exists() { with_hosts(&command, &hosts) } else { command }).await.unwrap()
    }

    /// The directory of the `ssh` that reaches these machines, for a shell's `PATH`.
    #[must_use]
    pub fn ssh_dir(&self) -> PathBuf {
        self.dir.join("operator-bin")
    }

    /// Gives a machine a DNS name, which only that machine and [`Self::run`] resolve.
    #[must_use]
    pub fn name(&self, machine: u8) -> String {
        let name = format!("machine-{machine}.invalid");
        let append = |path: PathBuf, line: &str| {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, fs::read_to_string(&path).unwrap_or_default() + line).unwrap();
        };

        let entry = format!("{} {name}\n", self.cluster.host(machine));
        append(self.dir.join("hosts"), &entry);
        append(self.cluster.root(machine).join("etc/hosts"), &entry);
        let key = fs::read_to_string(self.dir.join("key.pub")).unwrap();
        append(self.dir.join("known_hosts"), &format!("[{name}]:{PORT} {key}"));
        name
    }

    /// Runs `systemctl` on a machine, which must succeed.
    pub fn systemctl(&self, machine: u8, words: &str) {
        let mut ssh = Command::new(self.ssh_dir().join("ssh"));
        succeed(ssh.arg(self.cluster.host(machine)).arg(format!("systemctl {words}")));
    }

    /// The process id of a machine's server. `None` if the server was stopped.
    #[must_use]
    pub fn pid(&self, machine: u8, unit: &str) -> Option<String> {
        fs::read_to_string(self.cluster.root(machine).join(format!("run/{unit}.pid"))).ok()
    }

    /// For each call of a machine so far, the addresses and ports of its connection.
    #[must_use]
    pub fn calls(&self, machine: u8) -> Vec<String> {
        let calls = fs::read_to_string(self.cluster.root(machine).join("calls")).unwrap_or_default();
        calls.lines().map(str::to_owned).collect()
    }

    /// Gives a machine a fault until the result is dropped.
    #[must_use]
    pub fn inject(&self, machine: u8, fault: Fault<'_>) -> Injected {
        let (name, text) = match fault {
            Fault::Hangs => ("hangs", ""),
            Fault::DisconnectsAt(words) => ("fails-at", words),
            Fault::DisconnectsInCall(index, when) => {
                ("fails-call", &*format!("{} {when:?}\n", self.calls(machine).len() + index + 1))
            }
            Fault::Profile(script) => ("profile", script),
            Fault::ServersCrash => ("etc/crashes", ""),
        };
        let root = self.cluster.root(machine);
        fs::create_dir_all(root.join("etc")).unwrap();
        fs::write(root.join(name), text).unwrap();
        Injected(root.join(name))
    }
}

/// What can be wrong with a machine.
#[derive(Clone, Copy)]
pub enum Fault<'a> {
    /// No command ends.
    Hangs,
    /// The connection breaks before each command that contains these words.
    DisconnectsAt(&'a str),
    /// The connection breaks in the call with this index among the following ones, and in each
    /// later call of the same command.
    DisconnectsInCall(usize, When),
    /// Each login first runs this script.
    Profile(&'a str),
    /// No server starts.
    ServersCrash,
}

/// When a connection breaks.
#[derive(Clone, Copy, Debug)]
pub enum When {
    /// The command does not run.
    Before,
    /// The command has done its work.
    After,
}

/// A fault, which ends when this is dropped.
pub struct Injected(PathBuf);

impl Injected {
    /// Whether a [`Fault::DisconnectsInCall`] has broken a connection.
    #[must_use]
    pub fn has_fired(&self) -> bool {
        self.0.with_extension("fired").exists()
    }
}

impl Drop for Injected {
    fn drop(&mut self) {
        _ = fs::remove_file(&self.0);
        _ = fs::remove_file(self.0.with_extension("fired"));
    }
}

/// The same command, with another file in place of `/etc/hosts`.
fn with_hosts(command: &Command, hosts: &Path) -> Command {
    let mut wrapped = Command::new("/usr/bin/unshare");
    wrapped.args(["--mount", "/bin/sh", "-c", r#"/bin/mount --bind "$0" /etc/hosts && exec "$@""#]);
    wrapped.arg(hosts).arg(command.get_program()).args(command.get_args());
    wrapped.env_clear().envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    wrapped.current_dir(command.get_current_dir().unwrap()).stdin(Stdio::null());
    wrapped
}

/// Writes the keys, configurations and programs of both sides.
fn write_files(cluster: &Generated, dir: &Path) {
    let write = |name: &str, text: &str| {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o700)).unwrap();
    };
    let here = dir.display();
    write("bin/login", include_str!("machine.sh"));
    write("bin/systemctl", include_str!("machine.sh"));
    write("operator-bin/ssh", &format!("#!/bin/sh\nexec /usr/bin/ssh -F '{here}/ssh_config' \"$@\"\n"));
    for machine in MACHINES {
        let root = cluster.root(machine);
        let binds = ["etc", "run", "var"].map(|dir| format!("{}/{dir} /{dir} none bind\n", root.display()));
        write(&format!("fstab-{machine}"), &binds.concat());
    }

    // The same key serves as the user's and as the hosts'. The default algorithms are slow enough
    // to matter for hundreds of logins, so the key and the key exchange use OpenSSL's P-256.
    succeed(Command::new("ssh-keygen").args(["-q", "-t", "ecdsa", "-N", "", "-f"]).arg(dir.join("key")));
    let key = fs::read_to_string(dir.join("key.pub")).unwrap();
    let known = MACHINES.iter().filter(|machine| **machine != UNKNOWN_KEY);
    let known: Vec<_> = known.map(|machine| format!("[{}]:{PORT} {key}", cluster.host(*machine))).collect();
    write("known_hosts", &known.concat());

    write(
        "ssh_config",
        &format!(
            "Port {PORT}\nUser root\nIdentityFile {here}/key\nUserKnownHostsFile {here}/known_hosts\n\
             KexAlgorithms ecdh-sha2-nistp256\n"
        ),
    );
    let addresses =
        MACHINES.map(|machine| format!("ListenAddress {}:{PORT}\n", cluster.host(machine))).concat();
    write(
        "sshd_config",
        &format!(
            "{addresses}HostKey {here}/key\nAuthorizedKeysFile {here}/key.pub\nStrictModes no\nPidFile none\n\
             AuthenticationMethods publickey\nSetEnv HOME={here}\nForceCommand {here}/bin/login {here} '{}'\n",
            bin_dir().unwrap().display()
        ),
    );
}
