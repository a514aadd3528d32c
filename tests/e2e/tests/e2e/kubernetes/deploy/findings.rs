//! The whole output of `deploy`: for a plan, for several mistakes, and for a run that overrides
//! them.

use pi_e2e::Exit;
use pi_e2e::files::assert_recorded;
use pi_e2e::mask::replace_pattern;

use super::operator::Operator;

/// Both outputs of a command, with `NS` for the namespace and `PLACE` for its whole description.
async fn output(operator: &Operator, command: &str, code: Exit) -> String {
    let ran = operator.run(command).await;
    assert_eq!(ran.code, code, "{command}: {ran:#?}");

    let place = format!("the namespace {} of the context test ({})", operator.namespace, operator.kube.url());
    let printed = ran.printed().replace(&place, "PLACE").replace(&operator.namespace, "NS");
    let printed = replace_pattern(&printed, "new CA %", "new CA ID");
    printed.split_inclusive('\n').filter(|line| !pi_test_support::is_waiting_note(line)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_run_shows_every_mistake_and_a_forced_one_each_check_that_it_overrides() {
    let Some(operator) = Operator::new().await else { return };
    let name = "gateway_names = ['pi.invalid']\n";
    operator.edit("gateways = ", &format!("{name}gateways = "));
    let backups = "{enabled: true, upload: {image: localhost/upload:1, command: [upload]}}";
    operator.write("values.yaml", &format!("image: localhost/pi:1\nbackup: {backups}\n"));
    operator.ok("deploy --new && rotate ca add && deploy && rotate ca abandon").await;

    operator.edit(name, "");
    operator.write("values.yaml", "image: localhost/pi:2\nbackup: {enabled: false}\n");
    let before = operator.versions().await;
    for command in ["deploy", "deploy --dry-run"] {
        assert_recorded("kubernetes-refused", &output(&operator, command, Exit::Error).await);
    }
    let forced = output(&operator, "deploy --dry-run --force --step-back", Exit::Success).await;
    assert_recorded("kubernetes-forced-plan", &forced);

    // A value that the templates refuse hides no other mistake.
    operator.write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\nnode: {storage: 1Gi}\n");
    operator
        .refused("deploy", &["`node.storage`", "abandoned", "lose pi.invalid", "scheduled backups"])
        .await;
    assert_eq!(operator.versions().await, before);
}
