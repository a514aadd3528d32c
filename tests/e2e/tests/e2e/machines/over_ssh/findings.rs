//! The whole output of `deploy`: for a plan, for several mistakes, and for a run that overrides
//! them.

use std::fs;

use pi_e2e::files::assert_recorded;
use pi_e2e::generated::{GATEWAY, ONE_NODE, THREE_NODES};
use pi_e2e::ssh::{Fault, Machines};
use pi_e2e::{Exit, assert_has};

use super::public_certificate::{PUBLIC, create_public_certificate, trust};
use super::{assert_changes_nothing, formed, prepend, run};

/// The [`masked`] output of a command that changes nothing.
async fn output(machines: &Machines, words: &str, code: Exit) -> String {
    masked(machines, &assert_changes_nothing(machines, words, code).await)
}

/// An output with `@N` for the address of machine N.
fn masked(machines: &Machines, printed: &str) -> String {
    let mask = |text: String, machine| text.replace(&machines.cluster.host(machine), &format!("@{machine}"));
    let lines = printed.split_inclusive('\n').filter(|line| !pi_test_support::is_waiting_note(line));
    [GATEWAY + 1, GATEWAY, 1, 2, 3].into_iter().fold(lines.collect(), mask)
}

#[tokio::test]
async fn one_run_shows_every_mistake_and_a_forced_one_each_check_that_it_overrides() {
    let Some((machines, _)) = formed(THREE_NODES).await else { return };
    let cluster = &machines.cluster;
    prepend(&machines, "gateway_names = ['pi.invalid']");
    let deployed = masked(&machines, &run(&machines, "deploy", Exit::Success).await);
    let is_of_plan = |line: &&str| line.starts_with("The plan") || line.starts_with("- ");
    let plan = deployed.split_inclusive('\n').skip_while(|line| !is_of_plan(line)).take_while(is_of_plan);
    assert_recorded("machines-real-plan", &plan.collect::<String>());

    let text = fs::read_to_string(cluster.file()).unwrap();
    let issuer = "{ name = 'ci', kind = 'other', url = 'https://hunter2@ci.invalid/a?key=hunter2' }";
    let changes = format!("removed = [3]\nsettings.backup.keep = 5\nissuers = [{issuer}]");
    let smaller = text.replace(&format!(", 3 = {:?}", cluster.host(3)), "");
    fs::write(cluster.file(), format!("gateway_settings.log.level = 'warn'\n{smaller}\n{changes}")).unwrap();
    assert_recorded("machines-plan", &output(&machines, "deploy --dry-run", Exit::Success).await);

    // The file loses the name and the backups, and has a certificate that `pi` cannot check.
    create_public_certificate(&machines).await;
    trust(&machines, "keys/ca/ca.crt").await;
    fs::remove_file(cluster.path("trusted.crt")).unwrap();
    fs::copy(cluster.path("chain.crt"), cluster.path("user.crt")).unwrap();
    cluster.write_file(&format!("{THREE_NODES}\nsettings.backup.dir = ''\n{PUBLIC}")).unwrap();

    let forced = output(&machines, "deploy --dry-run --force", Exit::Success).await;
    let overridden =
        Vec::from_iter(forced.split_inclusive('\n').filter(|line| line.starts_with("Warning: ")));
    assert_recorded("machines-forced", &overridden.concat());

    let config = cluster.root(2).join("etc/pi-region.toml");
    fs::write(&config, fs::read_to_string(&config).unwrap() + "# by hand\n").unwrap();
    for command in ["deploy", "deploy --dry-run"] {
        assert_recorded("machines-refused", &output(&machines, command, Exit::Error).await);
    }
}

#[tokio::test]
async fn mistakes_in_the_file_hide_no_other_and_a_machine_that_is_down_hides_no_plan() {
    let Some((machines, _)) = formed(ONE_NODE).await else { return };
    let cluster = &machines.cluster;

    cluster.write_file("nodes = { 2 = '@2' }\nsettings.adit = 1").unwrap();
    prepend(&machines, "gateway_settings.lgo = 1");
    assert_has(&output(&machines, "deploy", Exit::Error).await, &["`lgo`", "`adit`", "add 1 to `removed`"]);

    cluster.write_file(&format!("{ONE_NODE}\nsettings.audit.enabled = false")).unwrap();
    let down = machines.inject(GATEWAY, Fault::DisconnectsAt("install"));
    let printed = output(&machines, "deploy --dry-run", Exit::Error).await;
    assert_has(&printed, &["audit.enabled", "cannot connect with ssh"]);
    drop(down);

    let config = cluster.root(1).join("etc/pi-region.toml");
    fs::write(&config, fs::read_to_string(&config).unwrap() + "# by hand\n").unwrap();
    let printed = output(&machines, "deploy --dry-run --take-over", Exit::Success).await;
    assert_has(&printed, &[r#"--take-over overrides the check "changes by hand""#]);
}
