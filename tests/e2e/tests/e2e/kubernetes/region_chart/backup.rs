//! The CronJob `pi-backup`, with the values of the guide. `cargo xtask chart` lets it run.

use std::fs;
use std::process::Command;

use pi_e2e::command::output_of;
use pi_e2e::files::read;
use pi_e2e::{ControlPlane, Exit, eventually};
use pi_test_report::markdown;
use serde_json::{Value, json};

use super::fixture::{Region, Release};
use super::templates::evaluate;

const WARNING: &str = "this region takes no backups";

impl Region {
    /// Saves the guide's values, and returns the option that passes them to Helm.
    fn backup_values(&self) -> String {
        fs::write(self.path("backup.yaml"), guide_block("yaml", 0)).unwrap();
        format!("--values={}", self.path("backup.yaml"))
    }
}

impl Release {
    /// The `spec` of the CronJob.
    async fn cron_job(&self) -> Value {
        self.get("apis/batch/v1", "cronjobs/pi-backup").await["spec"].take()
    }
}

/// The block of this kind with this index, in the guide's section on the CronJob.
fn guide_block(kind: &str, index: usize) -> String {
    let guide = read("docs/operating/kubernetes-backups.md");
    markdown::texts_of(markdown::section(&guide, "Schedule backups"), kind).swap_remove(index)
}

/// The names of the objects in a list.
fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_uploader_gets_its_settings_but_no_credential_key_or_permission() {
    let Some(release) = Release::new().await else { return };
    let own = json!({"backup": {
        "upload": {"env": [{"name": "HOME", "value": "/own"}], "volumeMounts": [{"name": "own", "mountPath": "/own"}]},
        "volumes": [{"name": "own", "emptyDir": {}}],
        "serviceAccount": {"annotations": {"role": "upload"}},
        "podLabels": {"identity": "use", "app": "pi-region"},
        "podAnnotations": {"identity": "upload"},
    }});
    fs::write(release.path("own.json"), own.to_string()).unwrap();
    let options = [&release.backup_values(), "-f", &release.path("own.json")];

    fs::write(release.path("rendered.yaml"), release.template(&options).await.succeeded()).unwrap();
    release.apply(&release.path("rendered.yaml"), "--dry-run=server").await;
    release.helm("install", &options).await.succeeded();

    let pod = release.cron_job().await["jobTemplate"]["spec"]["template"].take();
    let (metadata, spec) = (&pod["metadata"], &pod["spec"]);
    assert_eq!(metadata["labels"], json!({"app": "pi-backup", "identity": "use"}));
    assert_eq!(metadata["annotations"], json!({"identity": "upload"}));

    let volumes = spec["volumes"].as_array().unwrap().iter().filter(|it| it.get("emptyDir").is_none());
    assert_eq!(Vec::from_iter(volumes.map(|it| &it["secret"]["secretName"])), ["pi-rollout"]);
    let (take, upload, verify) =
        (&spec["initContainers"][0], &spec["initContainers"][1], &spec["containers"][0]);
    assert_eq!(names(&take["volumeMounts"]), ["pi-credential", "pi-backup"]);
    assert_eq!(names(&verify["volumeMounts"]), ["pi-credential", "pi-backup"]);
    assert_eq!(names(&upload["volumeMounts"]), ["pi-backup", "pi-tmp", "own"]);

    for ours in [take, verify] {
        assert!(ours["image"] == "localhost/pi:1" && ours["envFrom"].is_null());
    }
    assert!(
        names(&take["env"]) == ["CHART_VERIFIES_BACKUP"] && names(&verify["env"]) == ["CHART_REPORTS_WITH"]
    );
    assert_eq!(upload["env"], own["backup"]["upload"]["env"]);
    assert_eq!(upload["envFrom"][0]["secretRef"]["name"], "pi-backup-upload");

    assert!(spec["serviceAccountName"] == "pi-backup" && spec["automountServiceAccountToken"] == false);
    let account = release.get("api/v1", "serviceaccounts/pi-backup").await;
    assert_eq!(account["metadata"]["annotations"]["role"], "upload");
    let bindings = release.get("apis/rbac.authorization.k8s.io/v1", "rolebindings").await.to_string();
    assert!(bindings.contains("pi-rollout") && !bindings.contains("pi-backup"), "{bindings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_are_off_only_on_request_and_pause_while_a_node_is_held() {
    let Some(release) = Release::new().await else { return };
    let upgrade = async |options: &[&str]| {
        release.helm("upgrade", &[&["--no-hooks", "--reset-values"], options].concat()).await.succeeded()
    };
    assert!(release.helm("install", &[]).await.succeeded().contains(WARNING));
    assert_eq!(release.get("apis/batch/v1", "cronjobs").await["items"], json!([]));
    let values = release.backup_values();

    upgrade(&[&values, "--set=hold={10}"]).await;
    assert_eq!(release.cron_job().await["suspend"], true);
    assert!(!upgrade(&[&values]).await.contains(WARNING));
    assert_eq!(release.cron_job().await["suspend"], false);

    let node = release.first_node().await;
    upgrade(&[&values, "--set=backup.schedule=30 */6 * * *"]).await;
    assert_eq!(release.first_node().await, node, "the same interval has changed the nodes' pods");

    // The operator must choose, also for a restore, unless the nodes have a schedule of their own.
    fs::write(release.path("values.yaml"), "image: localhost/pi:1\n").unwrap();
    for option in ["--set-json=hold=[]", "--set=hold={10}", "--set=backup=null"] {
        let ran = release.template(&[option]).await;
        assert!(ran.code != Exit::Success && ran.err.contains("`backup.enabled` is missing"), "{ran:?}");
    }

    let file = fs::read_to_string(release.path("cluster.toml")).unwrap();
    let file = file.replace("nodes = ", "settings.backup.dir = '/backups'\nnodes = ");
    fs::write(release.path("cluster.toml"), file).unwrap();
    release.generate(&[]).await;
    assert!(!upgrade(&[]).await.contains(WARNING));
}

/// With `--reuse-values`, a release of an earlier chart lacks the defaults. `null` removes them.
#[tokio::test]
async fn backups_need_only_an_image_and_a_bucket_even_without_the_charts_defaults() {
    const RCLONE: &str = "[rclone, copy, /backup, ";
    let Some(region) = Region::new() else { return };
    let values = region.backup_values();
    let render =
        async |option: &str| region.template(&["--show-only=templates/backup.yaml", &values, option]).await;

    let optional = "schedule timeoutSeconds upload.command upload.env upload.volumeMounts volumes serviceAccount \
                    podAnnotations podLabels resources affinity priorityClassName nodeSelector tolerations";
    let removed = Vec::from_iter(optional.split(' ').map(|key| format!("backup.{key}=null"))).join(",");
    let usual = render("--set=backup.enabled=true").await.succeeded();
    assert_eq!(render(&format!("--set={removed}")).await.succeeded(), usual);
    assert!(usual.contains(RCLONE), "{usual}");

    let own = render("--set=backup.upload.envFrom=null,backup.upload.command={store}").await.succeeded();
    assert!(own.contains(r#"command: ["store"]"#) && !own.contains(RCLONE), "{own}");
    render("--set=backup.upload.envFrom=null,backup.upload.env[0].name=BUCKET").await.succeeded();

    for (option, expected) in [
        ("--set=backup.upload=null", "`backup.upload.image` is missing"),
        ("--set=backup.upload.image=", "`backup.upload.image` is missing"),
        ("--set=backup.upload.envFrom=null", "needs the variable BUCKET"),
        ("--set=backup.image=localhost/other:1", "'image' not allowed"),
        ("--set=backup.timeoutSeconds=0", "/backup/timeoutSeconds"),
        ("--set=backup.schedule=daily", "needs five fields"),
    ] {
        let ran = render(option).await;
        assert!(ran.code != Exit::Success && ran.err.contains(expected), "{option}: {ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_guide_shows_why_a_run_without_a_pod_has_failed() {
    let Some(region) = Region::new() else { return };

    // The shared control plane has no controller for Jobs. Without a kubelet, no pod starts.
    let kube = ControlPlane::start_with_controllers("job,resourcequota").await.unwrap();
    let config = format!("--kubeconfig={}", kube.kubeconfig().display());
    kube.create_namespace(&region.namespace, &[]).await.unwrap();

    let shell = async |commands: &str| {
        let (kubectl, namespace) = (ControlPlane::bin_dir().join("kubectl"), &region.namespace);
        // This replaces the first two arguments, which are the guide's `-n pi`.
        let definition = format!(r#"kubectl() {{ shift 2; {kubectl:?} {config} -n {namespace} "$@"; }}"#);
        let mut bash = Command::new("bash");
        bash.args(["-c", &format!("{definition}\n{commands}")]).env("HOME", region.path(""));
        bash.envs(ControlPlane::CLIENT_VARIABLES);
        output_of(bash).await.unwrap()
    };

    let quota = "kubectl -n pi create quota compute --hard=limits.cpu=20";
    for (timeout, prepare, cause) in
        [(1, "true", "DeadlineExceeded"), (3600, quota, "must specify limits.cpu")]
    {
        let timeout_value = format!("--set=backup.timeoutSeconds={timeout}");
        let options = ["--show-only=templates/backup.yaml", &region.backup_values(), &timeout_value];
        kube.apply(&region.template(&options).await.succeeded()).await.unwrap();
        let start = format!("kubectl -n pi create job pi-backup-{timeout} --from=cronjob/pi-backup");
        shell(&format!("{prepare} && {start}")).await.succeeded();

        let events = format!("/api/v1/namespaces/{}/events", region.namespace);
        let is_reported =
            || async { kube.get(&events).await.unwrap()?.to_string().contains(cause).then_some(()) };
        eventually(cause, is_reported).await.unwrap();
        let shows_cause =
            || async { shell(&guide_block("sh skip", 4)).await.out.contains(cause).then_some(()) };
        eventually(cause, shows_cause).await.unwrap();
    }
}

#[tokio::test]
async fn the_nodes_expect_a_backup_within_the_longest_pause_of_the_schedule() {
    const HOUR: u32 = 3_600;
    const DAY: u32 = 24 * HOUR;
    let Some(region) = Region::new() else { return };

    let pauses = [
        ("0 */6 * * *", 6 * HOUR),
        ("* * * * *", 60),
        ("5/25 * ? * *", 25 * 60),
        ("@hourly", HOUR),
        ("@every 1h30m", 90 * 60),
        ("30  8-18/2,22 * * *", 10 * HOUR),
        ("0 3 * * *", DAY),
        ("CRON_TZ=Europe/Berlin 0 3 * * *", DAY),
        ("0 * * * 1-5", 3 * DAY),
        ("0 3 * * mon-fri", 3 * DAY),
        ("0 3 1,15 * *", 17 * DAY),
        ("0 3 1 jan *", 365 * DAY),
    ];
    let cases = pauses.map(|(schedule, _)| json!({"Values": {"backup": {"schedule": schedule}}}));
    let computed = evaluate(r#"{{ include "pi.backupEvery" . }}"#, &cases).await;
    for ((schedule, every_s), computed) in pauses.into_iter().zip(computed) {
        assert_eq!(computed, every_s.to_string(), "{schedule}");
    }

    let options = [&region.backup_values(), "--set-literal=backup.schedule=30  8-18/2,22 * * *"];
    let expected = json!([{"name": "CHART_BACKUP_EVERY_S", "value": (10 * HOUR).to_string()}]);
    assert_eq!(region.rendered_first_node(&options).await["spec"]["containers"][0]["env"], expected);
}
