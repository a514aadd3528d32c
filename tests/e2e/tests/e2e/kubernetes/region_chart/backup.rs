//! The CronJob `pi-backup`, with the values of the guide. `cargo xtask chart` lets it run.

use std::fs;

use pi_e2e::Exit;
use pi_e2e::files::read;
use pi_test_report::markdown;
use serde_json::{Value, json};

use super::Release;

const WARNING: &str = "this region takes no backups";

impl Release {
    /// Saves the guide's values, and returns the option that passes them to Helm.
    fn backup_values(&self) -> String {
        let guide = read("docs/operating/kubernetes-backups.md");
        let examples = markdown::texts_of(markdown::section(&guide, "Schedule backups"), "yaml");
        fs::write(self.path("backup.yaml"), &examples[0]).unwrap();
        format!("--values={}", self.path("backup.yaml"))
    }

    /// The `spec` of the CronJob.
    async fn cron_job(&self) -> Value {
        self.get("apis/batch/v1", "cronjobs/pi-backup").await["spec"].take()
    }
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

    fs::write(release.path("rendered.yaml"), release.helm("template", &options).await.succeeded()).unwrap();
    release.apply(&release.path("rendered.yaml"), "--dry-run=server").await;
    release.helm("install", &options).await.succeeded();

    let pod = release.cron_job().await["jobTemplate"]["spec"]["template"].take();
    let (metadata, spec) = (&pod["metadata"], &pod["spec"]);
    assert_eq!(metadata["labels"], json!({"app": "pi-backup", "identity": "use"}));
    assert_eq!(metadata["annotations"], json!({"identity": "upload"}));

    let volumes = spec["volumes"].as_array().unwrap().iter().filter(|it| it.get("emptyDir").is_none());
    assert_eq!(Vec::from_iter(volumes.map(|it| &it["secret"]["secretName"])), ["pi-rollout"]);
    let (take, verify, upload) =
        (&spec["initContainers"][0], &spec["initContainers"][1], &spec["containers"][0]);
    assert_eq!(names(&take["volumeMounts"]), ["pi-credential", "pi-backup"]);
    assert_eq!(names(&verify["volumeMounts"]), ["pi-backup"]);
    assert_eq!(names(&upload["volumeMounts"]), ["pi-backup", "pi-tmp", "own"]);

    for ours in [take, verify] {
        assert!(ours["image"] == "localhost/pi:1" && ours["env"].is_null() && ours["envFrom"].is_null());
    }
    assert_eq!(upload["env"], own["backup"]["upload"]["env"]);
    assert_eq!(upload["envFrom"][0]["secretRef"]["name"], "pi-backup-upload");

    assert!(spec["serviceAccountName"] == "pi-backup" && spec["automountServiceAccountToken"] == false);
    let account = release.get("api/v1", "serviceaccounts/pi-backup").await;
    assert_eq!(account["metadata"]["annotations"]["role"], "upload");
    let bindings = release.get("apis/rbac.authorization.k8s.io/v1", "rolebindings").await.to_string();
    assert!(bindings.contains("pi-rollout") && !bindings.contains("pi-backup"), "{bindings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_are_off_by_default_with_a_warning_and_pause_while_a_node_is_held() {
    let Some(release) = Release::new().await else { return };
    let upgrade = async |options: &[&str]| {
        release.helm("upgrade", &[&["--no-hooks", "--reset-values"], options].concat()).await.succeeded()
    };
    assert!(release.helm("install", &[]).await.succeeded().contains(WARNING));
    assert_eq!(release.get("apis/batch/v1", "cronjobs").await["items"], json!([]));
    let (node, values) = (release.first_node().await, release.backup_values());

    upgrade(&[&values, "--set=hold={10}"]).await;
    assert_eq!(release.cron_job().await["suspend"], true);
    assert!(!upgrade(&[&values]).await.contains(WARNING));
    assert_eq!(release.cron_job().await["suspend"], false);
    assert_eq!(release.first_node().await, node, "backups have changed the nodes' pods");

    // The nodes' own schedule needs a directory.
    for (setting, warns) in [("every_s = 60", true), ("dir = '/backups'", false)] {
        let file = fs::read_to_string(release.path("cluster.toml")).unwrap();
        let file = file.replace("nodes = ", &format!("settings.backup.{setting}\nnodes = "));
        fs::write(release.path("cluster.toml"), file).unwrap();
        release.generate(&[]).await;
        assert_eq!(upgrade(&[]).await.contains(WARNING), warns, "{setting}");
    }
}

/// With `--reuse-values`, a release of an earlier chart lacks the defaults. `null` removes them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_need_only_an_image_and_a_command_even_without_the_charts_defaults() {
    let Some(release) = Release::new().await else { return };
    let values = release.backup_values();
    let render = async |option: &str| {
        release.helm("template", &["--show-only=templates/backup.yaml", &values, option]).await
    };

    let optional = "schedule timeoutSeconds upload.env upload.volumeMounts volumes serviceAccount podAnnotations \
                    podLabels resources affinity priorityClassName nodeSelector tolerations";
    let removed = Vec::from_iter(optional.split(' ').map(|key| format!("backup.{key}=null"))).join(",");
    let usual = render("--set=backup.enabled=true").await.succeeded();
    assert_eq!(render(&format!("--set={removed}")).await.succeeded(), usual);
    assert!(!release.helm("template", &["--set=backup=null"]).await.succeeded().contains("pi-backup"));

    for (option, expected) in [
        ("--set=backup.upload=null", "`backup.upload.image` is missing"),
        ("--set=backup.upload.image=", "`backup.upload.image` is missing"),
        ("--set=backup.upload.command=null", "`backup.upload.command` is missing"),
        ("--set=backup.image=localhost/other:1", "'image' not allowed"),
        ("--set=backup.timeoutSeconds=0", "/backup/timeoutSeconds"),
    ] {
        let ran = render(option).await;
        assert!(ran.code != Exit::Success && ran.err.contains(expected), "{option}: {ran:?}");
    }
}
