//! What a company adds around the commands: preferences, login plugins, variables, a CI pod, and
//! objects that were edited by hand.

use std::fs;

use pi_e2e::{ControlPlane, assert_has, in_sandbox};
use serde_json::json;

use super::operator::Operator;

/// `deploy` as a program, which unlike the shell's function can be started by `script`.
const DEPLOY: &str = "pi cluster deploy -f cluster.toml --wait $WAIT --chart $CHART";
/// Waits until the file `log` in the home directory has a text, while the last job runs.
const AWAIT: &str =
    r#"await() { until grep -qs "$1" ~/log; do kill -0 $! || { cat ~/log; exit 1; }; sleep 0.1; done; }"#;

/// Makes `~/sso` a kubeconfig whose login plugin runs `script` before it prints the credential.
async fn write_login(operator: &Operator, script: &str) {
    let user = operator.ok("kubectl config view --raw --flatten -o jsonpath='{.users[0].user}'").await;
    let user: serde_json::Value = serde_json::from_str(&user).unwrap();
    let version = "client.authentication.k8s.io/v1";
    let credential =
        json!({"apiVersion": version, "kind": "ExecCredential", "status": {"token": user["token"]}});
    fs::write(operator.in_home("credential"), credential.to_string()).unwrap();

    let plugin = json!({
        "apiVersion": version, "interactiveMode": "IfAvailable",
        "command": "bash", "args": ["-c", format!("{script}\ncat ~/credential")],
    });
    operator.kube.write_kubeconfig(&operator.in_home("sso"), &json!({"exec": plugin})).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_plugin_shows_its_code_and_its_advice_also_in_a_later_call() {
    let Some(operator) = Operator::new().await else { return };
    write_login(&operator, "echo 'Your session has ended. Run: sso login' >&2; exit 1").await;
    let refusal = operator.refused("KUBECONFIG=~/sso deploy --new", &["Run: sso login"]).await;
    let advice = "Log in, or remove the cause that kubectl has printed above, and repeat the command";
    assert!(refusal.ends_with(&format!("Nothing was changed. {advice}\n")), "{refusal}");

    // The first login ends when its code was shown. The session then expires in the next call.
    let twice = "for code in FIRST SECOND; do
                     [ -e ~/$code ] && continue
                     echo \"Enter the code $code\" >&2
                     until grep -q $code ~/log; do sleep 0.1; done
                     touch ~/$code; break
                 done";
    write_login(&operator, twice).await;
    let shown = operator.ok("KUBECONFIG=~/sso deploy --new --dry-run >~/log 2>&1; cat ~/log").await;
    assert_has(&shown, &["Enter the code FIRST", "Enter the code SECOND", "passes the checks"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_plugin_of_helm_can_ask_on_the_terminal_and_ctrl_c_ends_the_command() {
    if pi_test_report::lacks(&["script"]) {
        return;
    }
    let Some(operator) = Operator::new().await else { return };
    let asks_in_upgrade = r#"words=$(tr '\0' ' ' </proc/$PPID/cmdline)
        if [[ $words == *' upgrade '* && $words != *--dry-run* && ! -e ~/code ]]; then
            printf 'Your code: ' >/dev/tty; read -r code </dev/tty; echo $code >~/code
        fi"#;
    write_login(&operator, asks_in_upgrade).await;

    // Job control keeps the shell from starting the job with Ctrl-C ignored.
    let on_terminal = |typed: &str| {
        format!(
            "{AWAIT}; set -m; rm -f ~/log ~/keyboard; mkfifo ~/keyboard; exec 3<>~/keyboard
             KUBECONFIG=~/sso script -qec 'exec {DEPLOY} --new -- --no-hooks' /dev/null <&3 >~/log &
             await 'Your code: '; printf '{typed}' >&3; wait $! || echo exit $?; cat ~/log"
        )
    };
    assert_has(&operator.ok(&on_terminal(r"\003")).await, &["error: interrupted", "exit 3"]);
    assert_has(&operator.ok(&on_terminal(r"123456\n")).await, &["region/us-central1 installed"]);
    assert_has(&operator.ok("cat ~/code").await, &["123456"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preferences_a_comma_and_a_commit_id_change_no_result() {
    let Some(operator) = Operator::new().await else { return };
    let kuberc = json!({
        "apiVersion": "kubectl.config.k8s.io/v1beta1", "kind": "Preference",
        "defaults": [{"command": "apply", "options": [{"name": "dry-run", "default": "server"}]}],
    });
    fs::write(operator.in_home("kuberc"), kuberc.to_string()).unwrap();
    let values = fs::read_to_string(operator.path("values.yaml")).unwrap();
    let ids = "{commit: '12e4567', build: '0x0123456789abcdef0123456789abcdef'}";
    operator.write("values.yaml", &format!("{values}node: {{podAnnotations: {ids}}}\n"));

    let deploy = "KUBERC=~/kuberc HELM_DEBUG=true pi cluster deploy -f 'Acme, \"Inc\"/cluster.toml' --wait $WAIT --chart $CHART";
    // Only in an existing namespace does the command send the rendered objects as dry runs.
    operator.kube.create_namespace(&operator.namespace, &[]).await.unwrap();
    operator.ok(&format!("mkdir 'Acme, \"Inc\"' && mv *.toml *.yaml Acme*; {deploy} --new")).await;
    operator.ok("kubectl -n $NS get secret pi-node-1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn arguments_and_variables_that_would_reach_only_helm_are_refused() {
    let Some(operator) = Operator::new().await else { return };
    let restore = "pi cluster restore -f cluster.toml -r us-central1";
    for command in [&format!("{DEPLOY} --new -- --history-max 5"), &format!("{restore} a --")] {
        operator.refused(&format!("{command} --dry-run=server"), &["pi's own option --dry-run"]).await;
    }
    for (words, advice) in [
        ("--kubeconfig other", "KUBECONFIG"),
        ("--kube-context=other", "pi's own option --kube-context"),
        ("--kube-token=hidden", "KUBECONFIG"),
        ("--namespace=other", "`kubernetes.namespace`"),
        ("-nother", "`kubernetes.namespace`"),
        ("-in other", "`kubernetes.namespace`"),
    ] {
        let refusal = operator.refused(&format!("{DEPLOY} --new -- {words}"), &["only Helm", advice]).await;
        assert!(!refusal.contains("hidden"), "{refusal}");
    }

    let other_server = format!("HELM_KUBEAPISERVER={} deploy --new", operator.kube.url());
    operator.refused(&other_server, &["HELM_KUBEAPISERVER", "KUBECONFIG"]).await;
    operator.refused("HELM_KUBECONTEXT=other deploy --new", &["HELM_KUBECONTEXT", "--kube-context"]).await;
    operator.ok("set -a; eval \"$(helm env)\"; deploy --new --dry-run").await;

    // The command looks for the chart only after it has accepted the context.
    let chosen = "HELM_KUBECONTEXT=other CHART=elsewhere deploy --new --kube-context test";
    operator.refused(chosen, &["the Helm chart elsewhere does not exist"]).await;

    operator.edit("nodes = [1, 2, 3]", "nodes = [1, 2, 3]\nkubernetes.gitops = true");
    operator
        .refused(&format!("{DEPLOY} --new -- --set protectCa=true"), &["`kubernetes.gitops`", "values files"])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_prints_its_plan_and_replaces_what_was_edited_by_hand() {
    let Some(operator) = Operator::installed().await else { return };
    let certificate = "kubectl -n $NS get secret pi-gateway-keys -o jsonpath='{.data.ca\\.crt}'";
    let generated = operator.ok(certificate).await;
    operator
        .ok(r#"kubectl -n $NS patch secret pi-gateway-keys -p '{"stringData": {"ca.crt": "edited"}}'
               kubectl -n $NS scale deployment pi-gateway --replicas 4
               sed -i s/pi:1/pi:2/ values.yaml"#)
        .await;

    let printed = operator.ok("deploy").await;
    let plan = [
        "the nodes will change from the image localhost/pi:1 to localhost/pi:2",
        "the gateways will change from the image localhost/pi:1 to localhost/pi:2",
        "the number of gateways will change from 4 to 2",
        "the nodes 1, 2, 3 will restart",
        "secret/pi-gateway-keys will be changed",
    ];
    assert_has(printed.split_once("The plan").unwrap().1.split_once("+ helm upgrade").unwrap().0, &plan);
    assert_eq!(operator.ok(certificate).await, generated);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn helms_driver_and_further_values_reach_helm_and_take_over_accepts_missing_records() {
    let Some(operator) = Operator::installed().await else { return };
    let deploy = format!("HELM_DRIVER=configmap {DEPLOY} --take-over -- --no-hooks --set gateway.replicas=3");
    let printed = operator.ok(&deploy).await;
    assert_has(&printed, &["--description 'pi cluster deploy, with further values' "]);
    assert_has(
        &printed,
        &[r#"--take-over overrides the check "Helm's records""#, "region/us-central1 installed"],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_commands_keep_their_own_previews_and_a_later_one_deletes_a_leftover() {
    let Some(operator) = Operator::new().await else { return };
    // Each of these runs has its preview when Helm logs in, and waits there for the other.
    let meet = r#"[[ $(</proc/$PPID/comm) != helm ]] || { touch ~/$RUN; until [[ -e ~/a && -e ~/b ]]; do sleep 0.1; done; }"#;
    write_login(&operator, meet).await;
    operator
        .ok("mkdir -p hosts/.dry-run-killed/keys; export KUBECONFIG=~/sso
             RUN=a deploy --new --dry-run &
             until [ -e ~/a ]; do kill -0 $!; sleep 0.1; done
             RUN=b deploy --new --dry-run; wait $!")
        .await;
    assert!(!operator.path("hosts").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_without_a_kubeconfig_deploys_with_its_service_account() {
    in_sandbox(async |_| {
        let dir = tempfile::tempdir().unwrap();
        let operator = Operator::of_running_region(ControlPlane::start(&[]).await.unwrap(), dir.path().to_owned());
        operator.write("cluster.toml", "name = 'pi'\ngateways = ['127.0.0.1']\n[regions.eu]\nnodes = [1]\n");
        operator.refused("KUBECONFIG= deploy --new", &["kubectl has no current context", "KUBECONFIG"]).await;

        let (host, port) = operator.kube.url().trim_start_matches("https://").rsplit_once(':').unwrap();
        let in_pod = format!(
            "account=/var/run/secrets/kubernetes.io/serviceaccount; mkdir -p $account; cp {} $account/ca.crt
             kubectl create serviceaccount runner; kubectl create token runner >$account/token
             kubectl create clusterrolebinding runner --clusterrole cluster-admin --serviceaccount default:runner
             until kubectl auth can-i get secrets --as system:serviceaccount:default:runner; do sleep 0.1; done
             KUBECONFIG= KUBERNETES_SERVICE_HOST={host} KUBERNETES_SERVICE_PORT={port} deploy --new",
            operator.kube.ca().display()
        );
        assert_has(&operator.ok(&in_pod).await, &["of this pod's Kubernetes cluster", "region/eu installed"]);
        operator.ok("kubectl -n pi get secret/pi-node-1 statefulset/pi-node-1").await;
    })
    .await;
}
