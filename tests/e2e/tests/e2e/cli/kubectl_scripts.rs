//! Namespaces, `run`, `replace`, field selectors and events, as scripts for kubectl use them.

use pi_e2e::shell::{Shell, with_cluster};
use pi_e2e::{ControlPlane, Exit, Pi, assert_has};
use serde_json::Value;

/// Ends with the option for the password.
const LOGIN: &str = "--docker-server=127.0.0.1:1 --docker-username=bob --docker-password";
/// No machine has this label, so nothing is pulled.
const POD: &str = "--image=127.0.0.1:1/app --node-selector=pool=none";

#[track_caller]
fn ok(shell: &Shell, line: &str) -> String {
    shell.execute(line).succeeded()
}

#[track_caller]
fn reports(shell: &Shell, line: &str, code: Exit, message: &str) {
    let ran = shell.execute(line);
    assert!(ran.code == code && ran.err.contains(message), "{line}: {ran:#?}");
}

#[tokio::test]
async fn run_and_create_namespace_print_the_manifests_of_kubectl() {
    let Some(kubernetes) = ControlPlane::shared_or_skip().await else { return };
    let home = tempfile::tempdir().unwrap();
    let pi = Pi::configured(home.path());

    for line in [
        "create namespace shop",
        "run web --image=app",
        "run web --image=app -n shop --restart=Never --image-pull-policy=Always -- serve --help",
        "run web --image=app --command -- sh -c true",
        "run web --image=app sleep 1",
        "run web --image=app -l a=b,c=d --env=B=1,2 --env=A=x=y --annotations=e=f --port=80 --privileged",
        r#"run web --image=app --overrides={"apiVersion":"v1","spec":{"imagePullSecrets":[{"name":"a"}]}}"#,
        r#"run web --image=app --overrides={"metadata":{"name":"b","namespace":"c","labels":null}}"#,
    ] {
        let mut words = Vec::from_iter(line.split(' '));
        words.splice(2..2, ["--dry-run=client", "--output=json"]);
        let printed = [pi.ok(&words).await.out, kubernetes.kubectl(&words).await.unwrap().succeeded()];
        let [ours, theirs] = printed.map(|text| serde_json::from_str::<Value>(&text).unwrap());
        assert_eq!(ours, theirs, "{line}");
    }
}

#[tokio::test]
async fn a_namespace_needs_no_creation_and_is_not_deleted() {
    with_cluster(|shell| {
        ok(shell, "pi create ns shop --dry-run=client -o yaml >shop.yaml");
        for line in
            ["pi create namespace shop", "pi create -f shop.yaml", "pi get ns/shop -o yaml | pi apply -f -"]
        {
            assert_eq!(ok(shell, line), "namespace/shop needs no creation\n");
        }
        reports(
            shell,
            r"sed 's/^metadata:/&\n  labels: {a: b}/' shop.yaml | pi apply -f -",
            Exit::Success,
            "are dropped",
        );
        assert_eq!(ok(shell, "pi get ns shop"), "NAME   SECRETS   PODS\nshop   0         0\n");
        assert_eq!(ok(shell, "pi get ns"), "");

        ok(shell, &format!("pi secret create db -n shop {LOGIN}=first --dry-run -o yaml >db.yaml"));
        ok(shell, "pi apply -f shop.yaml,db.yaml");
        ok(shell, &format!(r#"pi run web {POD} --overrides='{{"metadata":{{"namespace":"cart"}}}}'"#));
        reports(shell, "pi delete -f db.yaml,shop.yaml", Exit::Error, "`pi delete secrets --all -n shop`");
        assert_eq!(ok(shell, "pi get namespaces --no-headers"), "cart   0         1\nshop   1         0\n");

        ok(
            shell,
            "pi credential create ci --tenant $TENANT --role read --namespaces shop -r us-central1 \
                   --expires '2200-03-01 12:00:00 +0100' --output ci",
        );
        assert_has(&ok(shell, "pi credential list --tenant $TENANT -o json"), &["2200-03-01T11:00:00Z"]);
        assert_eq!(ok(shell, "pi --config ci get ns -o name"), "namespace/shop\n");
        for line in ["get ns cart", "get events -n cart", "wait pod/web -n cart --for=delete"] {
            reports(shell, &format!("pi --config ci {line}"), Exit::Error, "permission denied");
        }
    })
    .await;
}

#[tokio::test]
async fn an_outdated_export_replaces_no_password() {
    with_cluster(|shell| {
        ok(shell, &format!("pi secret create db {LOGIN}=first --all-regions"));
        ok(
            shell,
            "pi get secret db --reveal -o yaml >db.yaml && pi replace -f db.yaml -r eu-west1,us-central1",
        );
        ok(shell, &format!("pi secret update db {LOGIN}=second --all-regions"));

        reports(shell, "pi replace -f db.yaml", Exit::Error, "has been modified");
        reports(
            shell,
            r#"sed '/resourceVersion/s/"//g' db.yaml | pi replace -f -"#,
            Exit::Error,
            "has been modified",
        );
        reports(shell, "pi replace -f db.yaml -r eu-west1,us-central1", Exit::Error, "has been modified");
        reports(
            shell,
            "pi get secret db -o yaml | pi replace --force -f -",
            Exit::Error,
            "only with --reveal",
        );
        for region in ["us-central1", "eu-west1"] {
            assert_has(&ok(shell, &format!("pi get secret db --reveal -r {region}")), &["second"]);
        }

        reports(shell, "pi replace --force -f db.yaml", Exit::Error, "replaced this login");
        assert_has(&ok(shell, "pi get secret db --reveal"), &["second"]);
    })
    .await;
}

#[tokio::test]
async fn a_writer_replaces_a_secret_in_place_and_keeps_the_annotations_of_pi() {
    with_cluster(|shell| {
        let metadata = |field| ok(shell, &format!("pi get secret db -o jsonpath={{.metadata.{field}}}"));
        ok(shell, "pi credential create ci --tenant $TENANT --role write -r us-central1 --output ci");
        let write_manifest = |password: &str| {
            ok(
                shell,
                &format!(
                    "pi secret create db {LOGIN}={password} --annotation new=1 --dry-run -o yaml >db.yaml"
                ),
            )
        };
        write_manifest("first");
        reports(shell, "pi --config ci replace -f db.yaml", Exit::Error, "not found");
        assert_eq!(ok(shell, "pi --config ci replace --force -f db.yaml"), "secret/db replaced\n");
        let uid = metadata("uid");

        for (round, command) in
            ["--config ci replace", "--config ci replace --force", "replace"].iter().enumerate()
        {
            write_manifest(&format!("first-{round}"));
            let marks = "-l a=b --merge --annotation old=1 --annotation secrets.pi/personal-logins=r.test";
            ok(shell, &format!("pi secret update db {LOGIN}=second-{round} {marks}"));
            assert_eq!(ok(shell, &format!("pi {command} -f db.yaml")), "secret/db replaced\n");

            assert_eq!(metadata("uid"), uid);
            assert_eq!(metadata("labels"), "");
            assert_eq!(metadata("annotations"), r#"{"new":"1","secrets.pi/personal-logins":"r.test"}"#);
            assert_has(&ok(shell, "pi get secret db --reveal"), &["first"]);
            assert_has(&ok(shell, "pi secret rollback secret/db && pi get secret db --reveal"), &["second"]);
        }
    })
    .await;
}

#[tokio::test]
async fn a_pod_is_replaced_only_by_force() {
    with_cluster(|shell| {
        let uid = || ok(shell, "pi get pod web -o jsonpath={.metadata.uid}");
        ok(shell, &format!("pi run web {POD} --all-regions && pi get pod web -o yaml >web.yaml"));
        let first = uid();

        reports(shell, "pi replace -f web.yaml", Exit::Usage, "add --force");
        reports(
            shell,
            "sed s/Always/Often/ web.yaml | pi replace --force -f -",
            Exit::Error,
            "restartPolicy",
        );
        reports(
            shell,
            "pi get pod web -r eu-west1 -o yaml | pi replace --force -f -",
            Exit::Usage,
            "exported from",
        );
        ok(shell, "pi replace --force -f web.yaml --dry-run=server");
        assert_eq!(uid(), first);

        // A full quota suffices, because the old pod frees its place.
        ok(shell, "pi cluster set-quota $TENANT --pods 1 -r us-central1");
        assert_eq!(ok(shell, "pi replace --force -f web.yaml"), "pod \"web\" deleted\npod/web replaced\n");
        assert_ne!(uid(), first);

        ok(shell, "pi cluster set-quota $TENANT --pods 0 -r us-central1");
        reports(shell, "pi replace --force -f web.yaml", Exit::Partial, "was deleted, but not created again");
        assert_eq!(ok(shell, "pi wait -f web.yaml --for=delete"), "");
        reports(
            shell,
            "pi get pod web -r eu-west1 -o yaml | pi wait -f - --for=delete",
            Exit::Success,
            "add -r eu-west1",
        );
    })
    .await;
}

#[tokio::test]
async fn fields_select_secrets_pods_and_events() {
    with_cluster(|shell| {
        reports(shell, "pi get events", Exit::Success, "No resources found in default namespace.");
        ok(shell, &format!("pi run a {POD} && pi run b {POD} -n shop && pi secret create db {LOGIN}=first"));
        ok(shell, "pi wait pods --all -A --for=jsonpath={..reason}=Unschedulable --timeout=2m");

        let events = "events --sort-by=.involvedObject.name -o jsonpath={..involvedObject.name}";
        for (objects, fields, expected) in [
            ("secrets -o name", "type==kubernetes.io/dockerconfigjson", "secret/db\n"),
            ("secrets -o name", "type=Opaque", ""),
            ("pods -o name", "metadata.name!=a,spec.nodeName=", "pod/b\n"),
            ("pods -o name", "metadata.namespace=default", "pod/a\n"),
            (events, "type=Warning,reason=FailedScheduling", "a b"),
            (events, "involvedObject.kind=Pod,involvedObject.name=b", "b"),
            (events, "type=Normal", ""),
        ] {
            assert_eq!(
                ok(shell, &format!("pi get {objects} -A --field-selector {fields}")),
                expected,
                "{fields}"
            );
        }
        reports(shell, "pi get pods --field-selector status.phase!=Running", Exit::Success, "stays Pending");
    })
    .await;
}
