//! The receivers of forwarded records, and when a record counts as delivered to each.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::AsFd as _;
use std::os::unix::net::{self, UnixDatagram, UnixStream};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

/// How long the receiver on a stream socket may stall before the batch is sent again.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Facility `authpriv` (10), severity `info` (6).
const SYSLOG_PRIORITY: u8 = 10 * 8 + 6;

/// A receiver on this machine. Records travel unencrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// Standard output, one record per line. Delivered once written.
    Stdout,
    /// A syslog datagram socket, one record per message. Delivered once queued on the socket.
    Syslog(PathBuf),
    /// A Unix stream socket, one connection per batch. Delivered once the receiver closes it.
    Unix(PathBuf),
    /// A loopback address, one connection per batch. Delivered once the receiver closes it.
    Tcp(SocketAddr),
}

/// The text is not a valid [`Destination`]. Displays what was expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDestination {
    /// The syntax is unknown.
    #[error("`stdout`, `syslog`, `syslog:///PATH`, `unix:///PATH` or `tcp://127.0.0.1:PORT`")]
    Form,
    /// The socket path is relative or too long.
    #[error("an absolute socket path of at most 107 bytes, as in `unix:///run/audit.sock`")]
    Path,
    /// The address is not a loopback address.
    #[error(
        "a loopback address such as 127.0.0.1. Audit records are sent unencrypted. To forward them to \
         another machine, use a local log shipper"
    )]
    Remote,
}

impl FromStr for Destination {
    type Err = InvalidDestination;

    fn from_str(text: &str) -> Result<Self, InvalidDestination> {
        let socket = |path: &str| {
            let valid = path.starts_with('/') && net::SocketAddr::from_pathname(path).is_ok();
            valid.then(|| PathBuf::from(path)).ok_or(InvalidDestination::Path)
        };
        match text.split_once("://") {
            None if text == "stdout" => Ok(Self::Stdout),
            None if text == "syslog" => Ok(Self::Syslog("/dev/log".into())),
            Some(("syslog", path)) => socket(path).map(Self::Syslog),
            Some(("unix", path)) => socket(path).map(Self::Unix),
            Some(("tcp", address)) => match address.parse::<SocketAddr>() {
                Ok(address) if !address.ip().is_loopback() => Err(InvalidDestination::Remote),
                Ok(address) if address.port() != 0 => Ok(Self::Tcp(address)),
                _ => Err(InvalidDestination::Form),
            },
            _ => Err(InvalidDestination::Form),
        }
    }
}

impl Destination {
    /// Delivers whole lines, and may block without limit. After an error, some may have arrived.
    pub(crate) fn deliver(&self, lines: &[u8]) -> io::Result<()> {
        let mut each = lines.split_inclusive(|byte| *byte == b'\n');
        match self {
            Self::Stdout => {
                // A separate descriptor, so that a blocked write does not hold stdout's lock.
                let mut out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
                // One write per line, so that log output on the same pipe does not split a record.
                each.try_for_each(|line| out.write_all(line))
            }
            Self::Syslog(path) => {
                let socket = UnixDatagram::unbound()?;
                socket.connect(path)?;
                let header = format!("<{SYSLOG_PRIORITY}>pi-audit[{}]: ", std::process::id());
                each.try_for_each(|line| {
                    socket.send(&[header.as_bytes(), line.trim_ascii_end()].concat()).map(drop)
                })
            }
            Self::Unix(path) => {
                let stream = UnixStream::connect(path)?;
                stream.set_write_timeout(Some(TIMEOUT))?;
                stream.set_read_timeout(Some(TIMEOUT))?;
                send_and_await_close(&stream, lines, || stream.shutdown(Shutdown::Write))?;
                stream.take_error()?.map_or(Ok(()), Err)
            }
            Self::Tcp(address) => {
                let stream = TcpStream::connect_timeout(address, TIMEOUT)?;
                // Without a listener, Linux can connect a loopback socket to itself.
                if stream.local_addr()? == *address {
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                stream.set_write_timeout(Some(TIMEOUT))?;
                stream.set_read_timeout(Some(TIMEOUT))?;
                send_and_await_close(&stream, lines, || stream.shutdown(Shutdown::Write))?;
                stream.take_error()?.map_or(Ok(()), Err)
            }
        }
    }
}

/// The receiver's close is the acknowledgement: if it leaves bytes unread, the kernel resets the
/// connection instead.
fn send_and_await_close(
    mut stream: impl Read + Write,
    lines: &[u8],
    end_writing: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let sent = stream.write_all(lines).and_then(|()| end_writing());
    match sent.and_then(|()| io::copy(&mut stream, &mut io::sink())) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(io::Error::other(format!(
            "timed out after {} s waiting for the audit log receiver to read the records and close the \
             connection",
            TIMEOUT.as_secs()
        ))),
        result => result.map(drop),
    }
}
