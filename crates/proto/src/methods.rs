//! Which services are public, and which methods only read or stream. `build.rs` lists them.

use tonic::Status;

use crate::problem::Kind;

/// Sorted paths of all methods for clients, for tests that must not miss one.
pub const PUBLIC_METHODS: &[&str] = include!(concat!(env!("OUT_DIR"), "/paths.rs"));

/// Sorted paths of the public methods with `idempotency_level = NO_SIDE_EFFECTS`.
const READS: &[&str] = include!(concat!(env!("OUT_DIR"), "/reads.rs"));

/// Sorted paths of the public methods with one request and one response.
const UNARY: &[&str] = include!(concat!(env!("OUT_DIR"), "/unary_paths.rs"));

/// All services for clients, as `package.Service`. Used for forwarding, health and reflection.
pub const PUBLIC_SERVICES: &[&str] = include!(concat!(env!("OUT_DIR"), "/services.rs"));

/// Whether a package, such as `pi.secrets.v1`, is for clients.
pub fn is_public(package: &str) -> bool {
    // The errors have no service, but tools need their types to show the details of a status.
    package == "pi.errors.v1"
        || PUBLIC_SERVICES.iter().any(|service| service.rsplit_once('.').is_some_and(|(of, _)| of == package))
}

/// Whether `/package.Service/Method` is read-only, so that its outcome is never unknown. False for
/// a method that this build does not know.
pub fn only_reads(path: &str) -> bool {
    READS.binary_search(&path).is_ok()
}

/// Whether a public `/package.Service/Method` may answer with a stream. True for a method that this
/// build does not know.
pub fn may_stream(path: &str) -> bool {
    UNARY.binary_search(&path).is_err()
}

/// Refuses a method or service that this server lacks. The status has a `pi.errors.v1` detail,
/// because callers take a status without one for a broken connection, and retry.
pub fn unknown_method(name: &str) -> Status {
    // The name comes from the caller, so only a bounded part is echoed.
    Kind::UnknownMethod(name.chars().take(100).collect()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watches_backups_and_unknown_methods_may_stream() {
        for path in ["/pi.pods.v1.Pods/Watch", "/pi.admin.v1.Admin/Backup", "/pi.pods.v1.Pods/Later"] {
            assert!(may_stream(path), "{path}");
        }
        for path in ["/pi.secrets.v1.Secrets/Create", "/pi.pods.v1.Pods/List", "/pi.admin.v1.Admin/Status"] {
            assert!(!may_stream(path), "{path}");
        }
    }

    #[test]
    fn only_marked_methods_are_read_only() {
        for path in ["/pi.secrets.v1.Secrets/Access", "/pi.pods.v1.Pods/Watch", "/pi.admin.v1.Admin/Status"] {
            assert!(only_reads(path), "{path}");
        }
        for path in ["/pi.secrets.v1.Secrets/Create", "/pi.nodes.v1.Nodes/Heartbeat", "/pi.x.v1.X/Get", ""] {
            assert!(!only_reads(path), "{path}");
        }
    }
}
