//! Refuses the settings with which a running gateway would not start again. It reads them only at a
//! restart, which would then take down what may be the cluster's only gateway.
//!
//! **Invariant:** an unchanged setting and a stopped gateway are never checked.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, bail};
use pi_runtime::files;
use toml::Table;

use super::Plan;
use crate::setup::bundle::{Program, setting};
use crate::setup::machine::{Machine, can_bind};

const ADDRESSES: [&str; 2] = ["listen", "monitor_listen"];
/// The settings that can name a file of this machine. Only the certificate is public.
const FILES: [&str; 3] = [CERTIFICATE, "tls.user_key", "monitor.token_file"];
const CERTIFICATE: &str = "tls.user_certificate";
/// The exit code for an unreadable file. `runuser` exits with 1 if it cannot run the test.
const UNREADABLE: i32 = 66;

impl Plan<'_> {
    pub(super) fn check_gateway_can_restart(&self, machine: &dyn Machine) -> Result<()> {
        let Some(old) = &self.old_config else { return Ok(()) };
        let changed = |key| text(&self.config, key).filter(|new| text(old, key) != Some(new));

        let addresses = ADDRESSES.into_iter().filter_map(|key| address_problem(key, changed(key)?));
        let paths = FILES.into_iter().filter_map(|key| Some((key, Path::new(changed(key)?))));
        let files = paths.filter(|(_, path)| !self.writes(path));
        let files = files.filter_map(|(key, path)| file_problem(key, path, machine));
        let Some(problem) = addresses.chain(files).next() else { return Ok(()) };

        let listen = text(old, "listen").and_then(|listen| listen.parse().ok());
        if listen.is_some_and(|listen| machine.runs_gateway(listen)) {
            bail!(
                "the running gateway would not start again: {problem}. Correct that, and repeat the command. To \
                 install the setting anyway, first stop the gateway: `systemctl stop pi-gateway`"
            );
        }
        Ok(())
    }

    /// Whether this installation provides the file.
    fn writes(&self, path: &Path) -> bool {
        self.files.keys().any(|name| self.key_dir.join(name) == path)
    }
}

fn text<'a>(config: &'a Table, key: &str) -> Option<&'a str> {
    setting(config, key)?.as_str()
}

fn address_problem(key: &str, address: &str) -> Option<String> {
    let ip = address.parse::<SocketAddr>().ok()?.ip();
    (!can_bind(ip))
        .then(|| format!("`{key}` changes to {address}, but {ip} is not an address of this machine"))
}

fn file_problem(key: &str, path: &Path, machine: &dyn Machine) -> Option<String> {
    let mut test = machine.as_user_of(Program::Gateway, Path::new("/bin/sh"));
    test.args(["-c", &format!(r#"test -f "$0" && test -r "$0" || exit {UNREADABLE}"#)]).arg(path);
    if test.stdin(Stdio::null()).output().is_ok_and(|output| output.status.code() == Some(UNREADABLE)) {
        let (path, user) = (path.display(), Program::Gateway.name());
        return Some(format!(
            "`{key}` changes to {path}, which is missing, or which the user {user} cannot read"
        ));
    }

    match files::read_private(path) {
        Err(error @ files::Error::Mode(..)) if key != CERTIFICATE => {
            Some(format!("`{key}` changes to {error}"))
        }
        _ => None,
    }
}
