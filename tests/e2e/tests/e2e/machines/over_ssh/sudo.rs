//! The commands work with a rule of sudo that forbids shells. A script takes the place of `sudo`:
//! `tests/machines/check.sh` has the real one.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use pi_e2e::generated::{GATEWAY, ONE_NODE};
use pi_e2e::ssh::{Fault, Injected, Machines};
use pi_e2e::{Exit, assert_has};

use super::{CONFIRMED, assert_changes_nothing, back_up, formed, run, secrets};

const SUDO: &str = r#"#!/bin/bash
while [[ $1 = -* ]]; do shift; done
[[ " $ALLOWED " = *" $1 "* ]] && exec "$@"
echo "sudo: a password is required" >&2
exit 1
"#;

/// What [`SUDO`] prints for a program that it does not allow.
const REFUSAL: &str = "sudo: a password is required";

/// Lets the logins be those of a user whose sudo allows only these programs.
fn allow_only(machines: &Machines, programs: &str) -> [Injected; 2] {
    let dir = machines.cluster.root(0).join("user-bin");
    fs::create_dir_all(&dir).unwrap();
    for (name, script) in [("id", "#!/bin/sh\necho 1000\n"), ("sudo", SUDO)] {
        fs::write(dir.join(name), script).unwrap();
        fs::set_permissions(dir.join(name), Permissions::from_mode(0o755)).unwrap();
    }

    let profile = format!("export ALLOWED='{programs}' PATH='{}':$PATH", dir.display());
    [1, GATEWAY].map(|machine| machines.inject(machine, Fault::Profile(&profile)))
}

#[tokio::test]
async fn sudo_needs_no_shell_and_a_restore_tries_runuser_before_it_stops_a_node() {
    let Some((machines, alice)) = formed(ONE_NODE).await else { return };
    back_up(&machines, "us.pibackup").await;

    let rule = allow_only(&machines, "");
    assert_has(&run(&machines, "deploy", Exit::Partial).await, &[&format!("cannot become root: {REFUSAL}")]);
    drop(rule);

    let rule = allow_only(&machines, "true pi-region systemctl");
    let printed = run(&machines, "deploy --renew", Exit::Success).await;
    assert!(printed.contains("installed, reloaded") && !printed.contains(REFUSAL), "{printed}");
    run(&machines, "restart --gateways", Exit::Success).await;

    machines.cluster.write_file("nodes = { 2 = '@1' }\nremoved = [1]").unwrap();
    assert_has(
        &assert_changes_nothing(&machines, CONFIRMED, Exit::Error).await,
        &["needs `sudo runuser -u pi-region"],
    );
    drop(rule);

    let _rule = allow_only(&machines, "true pi-region systemctl runuser");
    run(&machines, CONFIRMED, Exit::Success).await;
    assert_eq!(secrets(&alice).await, ["first"]);
}
