//! What `install` needs from the machine: owners, writable directories, and starting servers.

use std::fs::{self, Permissions};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use pi_runtime::process::User;
use pi_runtime::{errln, files};

use super::bundle::{Bundle, Program};
use super::disk::{self, Content};

/// The addition to the node's unit that makes further directories writable.
const DROP_IN: &str = "/etc/systemd/system/pi-region.service.d/50-pi-region-install.conf";
/// How long a connection to a server on this machine may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The place that servers are installed in.
pub(crate) trait Machine {
    /// Gives a file or directory to the user that runs `program`. Follows no link.
    fn hand_over(&self, program: Program, path: &Path) -> io::Result<()>;

    /// The command that runs the file at `path` as the user that runs `program`.
    fn as_user_of(&self, _: Program, path: &Path) -> Command {
        Command::new(path)
    }

    /// Whether a server can listen on this address. True if that is unknown.
    fn has_address(&self, _: IpAddr) -> bool {
        true
    }

    /// Whether the gateway runs. `listen` is the address in its installed configuration.
    fn runs_gateway(&self, listen: SocketAddr) -> bool {
        can_bind(listen.ip()) && TcpStream::connect_timeout(&listen, CONNECT_TIMEOUT).is_ok()
    }

    /// Lets the node write to these further directories from its next start. Returns whether that
    /// changed its unit, so that it needs a restart.
    fn allow_writes(&self, dirs: &[PathBuf]) -> Result<bool> {
        for dir in dirs {
            errln!("note: under systemd, the node's unit needs `ReadWritePaths={}`", dir.display());
        }
        Ok(false)
    }

    /// Refuses a machine on which the node's unit cannot set up its directory.
    fn check_state_directory(&self) -> Result<()> {
        Ok(())
    }

    /// Lets the server start, at [`Self::activate`] and at every boot.
    fn enable(&self, _: Program) -> Result<()> {
        Ok(())
    }

    /// Stops the server, and keeps it from starting at a boot.
    fn disable(&self, _: Program) -> Result<()> {
        Ok(())
    }

    /// Makes the server use the installed files, but starts no disabled one. Returns what was done.
    fn activate(&self, program: Program, process: Process) -> Result<Activated>;

    /// An id that changes whenever the server starts. `None` if it is unknown.
    fn run_id(&self, _: Program) -> Option<String> {
        None
    }
}

/// Whether a process that already runs under the server's unit may keep running.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Process {
    /// It is the server that is being installed, so it is only reloaded.
    Current,
    /// It is an earlier node, whose data directory now belongs to a new one. It is restarted.
    Obsolete,
}

/// How a server was made to use its files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activated {
    Started,
    Reloaded,
    /// The server stays stopped.
    Disabled,
    /// Nothing was done: the user starts or reloads the server.
    LeftToUser,
}

/// For `install --root`: a directory of the current user, who also starts the servers.
pub(crate) struct Directory;

impl Machine for Directory {
    fn hand_over(&self, _: Program, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn activate(&self, _: Program, _: Process) -> Result<Activated> {
        Ok(Activated::LeftToUser)
    }
}

/// A machine with the users and units of the package.
pub(crate) struct Systemd {
    /// The uid and gid of each program's user.
    users: Vec<(Program, u32, u32)>,
}

impl Systemd {
    /// Checks that this process can install the bundle's servers.
    pub(crate) fn find(bundle: &Bundle) -> Result<Self> {
        const ALTERNATIVE: &str = "To only write the files, use `--root DIR`";
        ensure!(User::current() == User(0), "this command must run as root. {ALTERNATIVE}");
        ensure!(
            Path::new("/run/systemd/system").exists(),
            "this machine does not run systemd. {ALTERNATIVE}"
        );

        let passwd = disk::read(Path::new("/etc/passwd"))?;
        let user = |program: Program| {
            let name = program.name();
            let (uid, gid) = passwd.lines().find_map(|line| ids_of(name, line)).with_context(|| {
                format!("the user {name} does not exist. Install the package pi-secrets, which creates it")
            })?;
            Ok((program, uid, gid))
        };
        Ok(Self { users: bundle.servers.iter().map(|server| user(server.program)).collect::<Result<_>>()? })
    }
}

/// The uid and gid in a line of `/etc/passwd`, if it is the user's.
fn ids_of(user: &str, line: &str) -> Option<(u32, u32)> {
    match line.split(':').collect::<Vec<_>>()[..] {
        [name, _, uid, gid, ..] if name == user => uid.parse().ok().zip(gid.parse().ok()),
        _ => None,
    }
}

impl Machine for Systemd {
    fn hand_over(&self, program: Program, path: &Path) -> io::Result<()> {
        let mut users = self.users.iter().filter(|(of, ..)| *of == program);
        users.try_for_each(|(_, uid, gid)| lchown(path, Some(*uid), Some(*gid)))
    }

    fn as_user_of(&self, program: Program, path: &Path) -> Command {
        let mut command = Command::new("runuser");
        command.args(["-u", program.name(), "--"]).arg(path);
        command
    }

    fn has_address(&self, ip: IpAddr) -> bool {
        can_bind(ip)
    }

    fn runs_gateway(&self, _: SocketAddr) -> bool {
        systemctl("is-active", Program::Gateway.name()).unwrap_or_default()
    }

    fn allow_writes(&self, dirs: &[PathBuf]) -> Result<bool> {
        let path = Path::new(DROP_IN);
        if dirs.is_empty() && !path.exists() {
            return Ok(false);
        }
        fs::create_dir_all(files::parent_dir(path)).with_context(|| format!("cannot write {DROP_IN}"))?;
        let make_public = |new: &Path| fs::set_permissions(new, Permissions::from_mode(0o644));
        let is_changed = disk::write_with(path, &drop_in(dirs), Content::Public, &make_public)?;

        // Reload even if the file is unchanged: an interrupted run may have stopped before this.
        let reloaded = Command::new("systemctl").arg("daemon-reload").stdin(Stdio::null()).status();
        ensure!(reloaded.context("cannot run systemctl")?.success(), "`systemctl daemon-reload` failed");
        Ok(is_changed)
    }

    fn check_state_directory(&self) -> Result<()> {
        const DIR: &str = "/var/lib/pi-region";
        let Ok(target) = fs::read_link(DIR) else { return Ok(()) };
        bail!(
            "{DIR} is a symbolic link, with which systemd does not start the node. Delete the link, and set the \
             node's `data_dir` to {} in the cluster file",
            target.display()
        )
    }

    fn enable(&self, program: Program) -> Result<()> {
        change_unit("enable", program.name())
    }

    fn disable(&self, program: Program) -> Result<()> {
        change_unit("disable", program.name())?;
        change_unit("stop", program.name())
    }

    fn activate(&self, program: Program, process: Process) -> Result<Activated> {
        let unit = program.name();
        let (verb, done) = match process {
            Process::Obsolete => ("restart", Activated::Started),
            Process::Current if systemctl("is-active", unit)? => ("reload", Activated::Reloaded),
            Process::Current if systemctl("is-enabled", unit)? => ("start", Activated::Started),
            Process::Current => return Ok(Activated::Disabled),
        };
        change_unit(verb, unit)?;
        Ok(done)
    }

    fn run_id(&self, program: Program) -> Option<String> {
        let show = ["show", "--property=InvocationID", "--value", program.name()];
        let output = Command::new("systemctl").args(show).output().ok()?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned()).filter(|id| !id.is_empty())
    }
}

/// Whether a server can listen on this address here. True if that is unknown.
pub(super) fn can_bind(ip: IpAddr) -> bool {
    ip.is_unspecified()
        || !UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

fn drop_in(dirs: &[PathBuf]) -> String {
    let mut text =
        "# Written by `pi-region install`. Change the cluster file instead.\n[Service]\n".to_owned();
    for dir in dirs {
        let is_below = |parents: &[&str]| parents.iter().any(|parent| dir.starts_with(parent));
        // The unit hides home and temporary directories, so a path there must be mounted again.
        let setting = if is_below(&["/home", "/root", "/run/user"]) {
            "ProtectHome=tmpfs\nBindPaths"
        } else if is_below(&["/tmp", "/var/tmp"]) {
            "BindPaths"
        } else {
            "ReadWritePaths"
        };

        // With `-`, a missing disk for backups does not keep the node from starting.
        let quoted = format!("{:?}", format!("-{}", dir.display())).replace('%', "%%");
        text += &format!("{setting}={quoted}\n");
    }
    text
}

fn change_unit(verb: &str, unit: &str) -> Result<()> {
    ensure!(
        systemctl(verb, unit)?,
        "`systemctl {verb} {unit}` failed. For the cause: `journalctl -u {unit}`"
    );
    Ok(())
}

/// Returns whether the command succeeded.
fn systemctl(verb: &str, unit: &str) -> Result<bool> {
    let status = Command::new("systemctl").args(["--quiet", verb, unit]).stdin(Stdio::null()).status();
    Ok(status.context("cannot run systemctl")?.success())
}
