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
async fn a_plan_shows_settings_members_and_restarts_but_no_secret_value() {
    let Some(operator) = Operator::new().await else { return };
    let plan = async |command: &str| {
        let printed = output(&operator, &format!("{command} --dry-run"), Exit::Success).await;
        assert!(!printed.contains("hunter2"), "{printed}");
        printed.split_inclusive('\n').filter(|line| line.ends_with("(dry run)\n")).collect::<String>()
    };
    let audit = "settings.audit = { forward_to = 'stdout', keep_days = 30 }";
    operator.edit("[1, 2, 3]", &format!("[1, 2, 3]\n{audit}"));
    let values = |more| operator.write("values.yaml", &format!("image: localhost/pi:1\n{more}\n"));
    values("backup: {enabled: false}\ngateway: {podAnnotations: {token: hunter2}}");
    assert_recorded("kubernetes-first-plan", &plan("deploy --new").await);
    operator.ok("deploy --new").await;
    assert_recorded("kubernetes-empty-plan", &plan("deploy").await);

    // Only the hook can refuse the removal of a node while another one serves.
    operator.start_pod(1).await;
    operator.edit("[1, 2, 3]", "[1, 2, 4]\nremoved = [3]");
    let issuer = "{ name = 'ci', kind = 'other', url = 'https://hunter2@ci.invalid/a?key=hunter2' }";
    operator
        .edit(audit, &format!("settings.audit = {{ enabled = false, keep_days = 7 }}\nissuers = [{issuer}]"));
    values(
        "backup: {enabled: false}\nnetworkPolicy: {enabled: false}\n\
         node: {resources: {limits: {memory: 2Gi}}, env: [{name: HTTPS_PROXY, value: hunter2}]}",
    );
    assert_recorded("kubernetes-plan", &plan("deploy").await);

    operator.edit("removed = ", "kubernetes.gitops = true\nremoved = ");
    let with_gitops = plan("pi cluster deploy -f cluster.toml --wait $WAIT --chart $CHART").await;
    assert_recorded("kubernetes-gitops-plan", &with_gitops);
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

    // Neither does a setting that `pi-region generate` refuses.
    operator.edit("[1, 2, 3]", "[1, 2, 3]\nsettings.adit = 1");
    operator.edit("gateways = ", "gateway_settings.lgo = 1\ngateways = ");
    operator.write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\nnoed: {}\n");
    operator.refused("deploy", &["`adit`", "`lgo`", "noed"]).await;
    assert_eq!(operator.versions().await, before);
}
