//! Tests process hardening in a child process, because hardening cannot be undone.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use rustix::process::{DumpableBehavior, Resource, dumpable_behavior, getrlimit};

/// Runs only as the child process of the other test in this file.
#[test]
#[ignore = "run by the other test of this file in a process of its own"]
fn child_that_hardens_itself() {
    let Some(dir) = std::env::var_os("PI_RUNTIME_TEST_CHILD") else { return };
    pi_runtime::process::harden().unwrap();
    let limit = getrlimit(Resource::Core);
    assert_eq!((limit.current, limit.maximum), (Some(0), Some(0)));
    assert_eq!(dumpable_behavior().unwrap(), DumpableBehavior::NotDumpable);
    std::fs::write(std::path::Path::new(&dir).join("file"), "").unwrap();
    std::fs::create_dir(std::path::Path::new(&dir).join("dir")).unwrap();
}

#[test]
fn a_hardened_process_dumps_no_core_and_creates_private_files() {
    let dir = tempfile::tempdir().unwrap();
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "child_that_hardens_itself", "--ignored"])
        .env("PI_RUNTIME_TEST_CHILD", dir.path())
        .output()
        .unwrap();
    assert!(child.status.success(), "{}", String::from_utf8_lossy(&child.stdout));
    let mode = |name| std::fs::metadata(dir.path().join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode("file"), mode("dir")), (0o600, 0o700));
}
