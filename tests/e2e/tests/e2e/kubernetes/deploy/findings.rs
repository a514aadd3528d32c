//! The whole output of `deploy`: for a plan, for several mistakes, and for a run that overrides
//! them.

use pi_e2e::files::{assert_recorded, files_below};
use pi_e2e::mask::replace_pattern;
use pi_e2e::{Exit, assert_has};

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

/// The plan of a dry run, which must change nothing.
async fn plan(operator: &Operator, command: &str) -> String {
    let before = (files_below(&operator.path("")), operator.versions().await);
    let printed = output(operator, &format!("{command} --dry-run"), Exit::Success).await;

    assert!(before == (files_below(&operator.path("")), operator.versions().await), "{printed}");
    assert!(!printed.contains("hunter2"), "{printed}");
    printed.split_inclusive('\n').filter(|line| line.ends_with("(dry run)\n")).collect()
}

async fn an_installation_names_its_tasks_and_shows_no_key(operator: &Operator) {
    let printed = operator.ok("git init -q && deploy --new").await;
    let steps = ["+ helm upgrade pi ", "secret/pi-node-1 created", "region/us-central1 installed"];
    let tasks =
        ["Point the name", "`pi cluster form -f cluster.toml", "Schedule backups", "Save a new copy of keys"];
    assert_has(&printed, &steps);
    assert_has(&printed, &tasks);
    assert_has(&printed, &["statefulset/pi-node-1 has no pod yet"]);

    assert_eq!(printed.matches("pi-seal-").count(), 1, "the plan names a Secret of its preview: {printed}");
    assert!(!printed.to_lowercase().contains("warning") && !printed.contains("LS0tLS1CRUdJT"), "{printed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plan_shows_settings_members_and_restarts_but_no_secret_value() {
    let Some(operator) = Operator::new().await else { return };
    let audit = "settings.audit = { forward_to = 'stdout', keep_days = 30 }";
    operator.edit("[1, 2, 3]", &format!("[1, 2, 3]\n{audit}"));
    let values = |more| operator.write("values.yaml", &format!("image: localhost/pi:1\n{more}\n"));
    values("backup: {enabled: false}\ngateway: {podAnnotations: {token: hunter2}}");
    assert_recorded("kubernetes-first-plan", &plan(&operator, "deploy --new").await);
    an_installation_names_its_tasks_and_shows_no_key(&operator).await;
    assert_recorded("kubernetes-empty-plan", &plan(&operator, "deploy").await);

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
    assert_recorded("kubernetes-plan", &plan(&operator, "deploy").await);

    operator.edit("removed = ", "kubernetes.gitops = true\nremoved = ");
    let with_gitops = plan(&operator, "pi cluster deploy -f cluster.toml --wait $WAIT --chart $CHART").await;
    assert_recorded("kubernetes-gitops-plan", &with_gitops);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_run_shows_every_mistake_and_a_forced_one_each_check_that_it_overrides() {
    let Some(operator) = Operator::new().await else { return };
    let name = "gateway_names = ['pi.invalid']\n";
    operator.edit("gateways = ", &format!("{name}gateways = "));
    let backups = "{enabled: true, upload: {image: localhost/upload:1, command: [upload]}}";
    operator.write("values.yaml", &format!("image: localhost/pi:1\nbackup: {backups}\n"));
    operator.ok("generate --new && rotate ca add && by_hand && rotate ca abandon").await;

    operator.edit(name, "");
    operator.write("values.yaml", "image: localhost/pi:2\nbackup: {enabled: false}\n");
    let before = operator.versions().await;
    assert_recorded("kubernetes-refused", &output(&operator, "deploy", Exit::Error).await);
    let forced = output(&operator, "deploy --dry-run --force --step-back", Exit::Success).await;
    assert_recorded("kubernetes-forced-plan", &forced);

    // A value that the templates refuse hides no other mistake.
    operator.write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\nnode: {storage: 1Gi}\n");
    operator
        .refused("deploy --dry-run", &["`node.storage`", "abandoned", "lose pi.invalid", "scheduled backups"])
        .await;

    // Neither does a setting that `pi-region generate` refuses.
    operator.edit("[1, 2, 3]", "[1, 2, 3]\nsettings.adit = 1");
    operator.edit("gateways = ", "gateway_settings.lgo = 1\ngateways = ");
    operator.write("values.yaml", "image: localhost/pi:1\nbackup: {enabled: false}\nnoed: {}\n");
    operator.refused("deploy", &["`adit`", "`lgo`", "noed"]).await;
    assert_eq!(operator.versions().await, before);
}
