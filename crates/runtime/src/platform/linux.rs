//! The paths and system calls of Linux. `macos.rs` has the same items.

use std::fs::File;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use rustix::fs::{XattrFlags, fgetxattr, fremovexattr, fsetxattr};
use rustix::io::Errno;
use rustix::process::{DumpableBehavior, getuid, set_dumpable_behavior};
use socket2::SockRef;
use tokio::net::TcpStream;

/// The usual file of public CAs, for messages.
pub const CA_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";
/// A user's cache directory, relative to the home directory.
pub const CACHE_IN_HOME: &str = ".cache";
/// A directory in `PATH` where an administrator can install programs, for messages.
pub const PROGRAM_DIR: &str = "/usr/bin";

/// The file that `podman login` writes. `var` reads an environment variable.
pub fn podman_login_file(var: impl Fn(&str) -> Option<PathBuf>) -> Option<PathBuf> {
    Some(match var("XDG_RUNTIME_DIR") {
        Some(directory) => directory.join("containers/auth.json"),
        None => format!("/run/containers/{}/auth.json", getuid().as_raw()).into(),
    })
}

/// Limits how much unsent data the kernel queues for a connection.
pub fn limit_unsent_bytes(socket: &TcpStream, bytes_max: u32) -> io::Result<()> {
    SockRef::from(socket).set_tcp_notsent_lowat(bytes_max)
}

/// Makes a connection fail if the peer takes none of the waiting data for `timeout`.
pub fn set_stall_timeout(socket: &TcpStream, timeout: Duration) -> io::Result<()> {
    SockRef::from(socket).set_tcp_user_timeout(Some(timeout))
}

/// Keeps the user's other processes from reading this one's memory. Also prevents core dumps to a
/// pipe (systemd-coredump), which ignore the resource limit.
pub(crate) fn protect_memory() -> Result<(), Errno> {
    set_dumpable_behavior(DumpableBehavior::NotDumpable)
}

/// The address of a Unix socket that has no file.
pub(crate) fn abstract_socket(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Copies an access control list, or removes the one that `to` has inherited from its directory.
pub(crate) fn copy_acl(from: &File, to: &File) -> io::Result<()> {
    /// Linux's limit for an extended attribute.
    const ACL_BYTES_MAX: usize = 64 * 1024;

    let mut acl = vec![0_u8; ACL_BYTES_MAX];
    for name in ["system.posix_acl_access", "system.nfs4_acl"] {
        match fgetxattr(from, name, &mut acl[..]) {
            Ok(length) => fsetxattr(to, name, &acl[..length], XattrFlags::empty())?,
            Err(Errno::NODATA | Errno::NOTSUP) => {
                if fgetxattr(to, name, &mut acl[..]).is_ok() {
                    fremovexattr(to, name)?;
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
