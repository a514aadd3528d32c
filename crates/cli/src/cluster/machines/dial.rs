//! Opens a TCP connection to a server, for the checks of `pi cluster deploy`, `restart` and
//! `restore`: directly, or through `ssh` from one of the cluster's machines.
//!
//! The second way is needed because an operator may reach the machines only through a jump host,
//! and the gateways only through a load balancer. It also shows whether a gateway's machine reaches
//! a node.

use std::time::Duration;

use futures::future::join_all;
use pi_net::socket::Bytes;
use pi_runtime::host::without_brackets;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStdout};
use tokio::time::timeout;

use super::ssh::Machine;
use crate::cluster::program::Printed;

/// How long a connection may take from this machine, and from one of the cluster's.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(2);
const REMOTE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long the login may take.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A bash script that reads a host and a port from its first line of input, and then connects its
/// input and output to that address. It prints `pi-connecting` and `pi-connected`, so that the
/// caller can distinguish a failed login from a failed connection. `ssh -W` would need port
/// forwarding, which hardened machines forbid.
const RELAY: &str = "LC_ALL=C; read -r host port; echo; echo pi-connecting; exec 3<>/dev/tcp/$host/$port || exit; \
     echo pi-connected; cat <&3 & cat >&3; kill %1";

/// An open connection.
pub(super) type Connection = Box<dyn Bytes>;

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// No server listens, or a firewall rejects the connection.
    #[error("connection refused")]
    Refused,
    /// The machine has no route, cannot resolve the name, or gets no response.
    #[error("{0}")]
    Unreachable(String),
    /// The login with `ssh` has failed, so nothing is known about the server.
    #[error("ssh failed: {0}")]
    NoLogin(String),
}

/// Connects to `host:port` directly, or else from the machine `fallback`.
pub(super) async fn connect(address: &str, fallback: Machine<'_>) -> Result<Connection, Error> {
    match timeout(DIRECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => Ok(Box::new(stream)),
        _ => connect_from(fallback, address).await,
    }
}

/// Checks that one of these machines reaches its address. Passes if none of them could try.
pub(super) async fn check_any<'a>(
    routes: impl Iterator<Item = (Machine<'a>, &'a String)>,
) -> Result<(), Error> {
    let attempts = join_all(routes.map(|(machine, address)| connect_from(machine, address))).await;
    if attempts.iter().any(Result::is_ok) {
        return Ok(());
    }
    attempts
        .into_iter()
        .filter_map(Result::err)
        .find(|it| !matches!(it, Error::NoLogin(_)))
        .map_or(Ok(()), Err)
}

/// Connects to `host:port` from `machine`.
pub(super) async fn connect_from(machine: Machine<'_>, address: &str) -> Result<Connection, Error> {
    let mut ssh = machine.command(&["bash", "-c", RELAY]).await;
    let mut child = ssh.spawn().map_err(|cause| Error::NoLogin(pi_client::plain(&cause)))?;
    let mut input = child.stdin.take().expect("it is piped");
    let mut output = BufReader::new(child.stdout.take().expect("it is piped"));

    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    _ = input.write_all(format!("{} {port}\n", without_brackets(host)).as_bytes()).await;
    if !has_line(&mut output, "pi-connecting", LOGIN_TIMEOUT.min(machine.wait)).await {
        return Err(Error::NoLogin(last_error(child).await));
    }
    if !has_line(&mut output, "pi-connected", REMOTE_TIMEOUT).await {
        let cause = last_error(child).await;
        return Err(if cause.ends_with("Connection refused") {
            Error::Refused
        } else {
            Error::Unreachable(cause)
        });
    }

    // Dropping the connection closes the input, which ends the relay.
    tokio::spawn(child.wait_with_output());
    Ok(Box::new(tokio::io::join(output, input)))
}

/// Skips the output up to this line. False if the output or the time ends first.
async fn has_line(output: &mut BufReader<ChildStdout>, wanted: &str, limit: Duration) -> bool {
    let mut lines = output.split(b'\n');
    while let Ok(Ok(Some(line))) = timeout(limit, lines.next_segment()).await {
        if line == wanted.as_bytes() {
            return true;
        }
    }
    false
}

async fn last_error(child: Child) -> String {
    let ended = timeout(DIRECT_TIMEOUT, child.wait_with_output()).await;
    let printed = if let Ok(Ok(output)) = ended { Printed::from(&output).all() } else { String::new() };
    printed.lines().last().unwrap_or("no response").to_owned()
}
