//! The paths of macOS, and substitutes for the system calls in `linux.rs`.

use std::fs::File;
use std::io;
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use rustix::io::Errno;
use tokio::net::TcpStream;

/// The usual file of public CAs, for messages.
pub const CA_BUNDLE: &str = "/etc/ssl/cert.pem";
/// A user's cache directory, relative to the home directory.
pub const CACHE_IN_HOME: &str = "Library/Caches";
/// A directory in `PATH` where an administrator can install programs, for messages.
pub const PROGRAM_DIR: &str = "/usr/local/bin";

/// The file that `podman login` writes. `var` reads an environment variable.
pub fn podman_login_file(var: impl Fn(&str) -> Option<PathBuf>) -> Option<PathBuf> {
    Some(var("HOME")?.join(".config/containers/auth.json"))
}

/// Does nothing. On Linux, it limits the unsent data that the kernel queues. Only servers need
/// that, and they do not run on macOS.
pub fn limit_unsent_bytes(_socket: &TcpStream, _bytes_max: u32) -> io::Result<()> {
    Ok(())
}

/// Does nothing. On Linux, it ends a connection whose peer stops taking data. Only servers need
/// that.
pub fn set_stall_timeout(_socket: &TcpStream, _timeout: Duration) -> io::Result<()> {
    Ok(())
}

/// Does nothing: `PT_DENY_ATTACH` needs unsafe code. macOS itself decides who may debug a process.
pub(crate) fn protect_memory() -> Result<(), Errno> {
    Ok(())
}

/// Always fails.
pub(crate) fn abstract_socket(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "macOS has no abstract sockets"))
}

/// Does nothing: copying an access control list (ACL) needs unsafe code. On Linux, a file that
/// loses its ACL can give its group more rights, but on macOS the mode is independent of the ACL.
pub(crate) fn copy_acl(_from: &File, _to: &File) -> io::Result<()> {
    Ok(())
}
