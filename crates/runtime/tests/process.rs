//! Tests process hardening and the log's set-up in child processes, because neither can be undone.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use pi_runtime::telemetry::{self, Log};
use rustix::process::{DumpableBehavior, Resource, dumpable_behavior, getrlimit};

/// Runs only as the child process of the next test.
#[test]
#[ignore = "run by the next test in a process of its own"]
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

/// Runs only as the child process of the next test.
#[test]
#[ignore = "run by the next test in a process of its own"]
fn child_that_logs() {
    if std::env::var_os("PI_RUNTIME_TEST_CHILD").is_some() {
        telemetry::init("test", &Log::default()).unwrap();
    }
}

#[test]
fn a_log_on_a_terminal_has_colours_unless_the_environment_forbids_them() {
    if pi_test_report::lacks(&["script"]) {
        return;
    }
    for (no_color, term, has_colours) in [("", "xterm", true), ("1", "xterm", false), ("", "dumb", false)] {
        let line = "\"$PI_RUNTIME_TEST_CHILD\" --exact child_that_logs --ignored --color=never";
        let child = Command::new("script")
            .args(["--quiet", "--return", "--command", line, "/dev/null"])
            .env("PI_RUNTIME_TEST_CHILD", std::env::current_exe().unwrap())
            .envs([("NO_COLOR", no_color), ("TERM", term), ("PI_LOG", "info")])
            .output()
            .unwrap();

        let screen = String::from_utf8_lossy(&child.stdout);
        assert!(screen.contains("starting"), "{child:?}");
        assert_eq!(screen.contains("\x1b["), has_colours, "{no_color:?}, {term}: {screen}");
    }
}
