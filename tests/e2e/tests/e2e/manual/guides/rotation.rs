//! Follows the guide to a rotation where the old password has many holders, and then revokes it.
//!
//! The reader knows none of these holders, and acts only on what the guide's commands print. The
//! registry allows one password for each user, so the new one belongs to a second user. Each step
//! runs with the weakest roles that the guide names.

use std::path::Path;

use pi_dev::bin_dir;
use pi_e2e::files::read;
use pi_e2e::{ControlPlane, EU, Registry, Supervised, TestCluster, US};
use pi_test_report::markdown;

use super::page::{self, Step};
use super::personal::{PERSONAL_LOGIN, assert_personal_login_is_not_stored};
use super::shell::Shell;
use super::{run, shell_in};

const PAGE: &str = "docs/rotating.md";
/// The Kubernetes namespaces, each named after the fate of its Secret `regcred`.
const NAMESPACES: [&str; 7] = ["synced", "own", "unlabelled", "stuck", "default", "legacy", "mixed"];

/// In `default`, a user's login is older than `regcred`, which also has the password under a path.
/// In `ci`, a restored secret has lost its place, and another has a mirror. `carol` is another
/// account, and stays valid.
const HOLDERS_IN_PI: &str = r#"
log_in() {
    printf '{"ServerURL":"registry.example.com","Username":"%s","Secret":"%s"}' $2 $3 |
        PI_LOGIN_SECRET=$1 docker-credential-pi store
}
store() { echo old-password | pi secret "$@" --docker-username=bob --docker-password-stdin --all-regions; }
for _ in {1..30}; do log_in alice-logins bob old-password && break; done
store create regcred --docker-server=registry.example.com
store update regcred --docker-server=registry.example.com/team --merge
for _ in {1..30}; do log_in carol-logins carol her-password && break; done

store create puller -n ci --docker-server=registry.example.com
store create pusher -n ci --docker-server=https://registry.example.com/v1/
store create mirror -n ci --docker-server=127.0.0.1:1
pi secret delete puller -n ci
pi secret rollback puller -n ci"#;

const HOLDERS_IN_KUBERNETES: &str = r#"
for name in synced own unlabelled stuck legacy mixed; do kubectl create namespace $name; done
kubectl label namespace synced own unlabelled pull=yes
kubectl create secret docker-registry regcred -n own --docker-server=registry.example.com \
    --docker-username=bob --docker-password=old-password
kubectl label secret regcred -n own team=own
bob='"registry.example.com": {"auth": "'$(printf bob:old-password | base64)'"}'
kubectl create secret generic regcred -n legacy --type=kubernetes.io/dockercfg --from-literal=.dockercfg="{$bob}"
kubectl create secret generic regcred -n mixed --type=kubernetes.io/dockerconfigjson \
    --from-literal=.dockerconfigjson='{"auths": {'"$bob"', "127.0.0.1:2": {"username": "dave", "password": "his"}}}'
pi secret get regcred --reveal -o kubernetes | kubectl apply --server-side -f -
for name in sync stuck; do
    pi credential create $name --tenant acme --role read,access -r us-central1 --output $name.yaml
done"#;

/// The reader's credentials, which exist in both regions and so name no default region.
const READER: &str = r#"
pi credential create rotator --tenant acme --role read,access,write --output rotator.yaml
pi credential create auditor --tenant acme --role audit --output auditor.yaml
export OPERATOR=$PI_CONFIG
export PI_CONFIG=~/rotator.yaml"#;

/// Each function writes the logins with which `pull` runs Skopeo.
const PULLS: &str = r#"
pull() { "$@" >auth.json && skopeo copy -q --authfile auth.json docker://registry.example.com/team/app:v1 dir:app; }
helper() { echo '{"credHelpers": {"registry.example.com": "pi"}}'; }
plugin() {
    jq -n '{apiVersion: "credentialprovider.kubelet.k8s.io/v1", kind: "CredentialProviderRequest",
            image: "registry.example.com/team/app:v1"}' | pi-credential-provider |
        jq '{auths: .auth | map_values({auth: "\(.username):\(.password)" | @base64})}'
}
copy() {
    kubectl get secret -n $1 $2 -o json |
        jq '.data[] | @base64d | fromjson | {auths: (.auths // .)}'
}"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_the_guide_every_holder_pulls_without_the_old_password() {
    if pi_test_report::lacks(&["jq"]) {
        return;
    }
    if let Some(reason) = ControlPlane::skip_reason() {
        return pi_test_report::skip(reason);
    }
    let kube = ControlPlane::start(&[]).await.unwrap();
    let cluster = TestCluster::start("rotation-guide", |spec| spec.nodes = 1).await.unwrap();
    let registry = Registry::start(&[("bob", "old-password"), ("carol", "her-password")]).await.unwrap();
    registry.push("team/app", "v1", 1_000).await.unwrap();

    let home = tempfile::tempdir().unwrap();
    let mut shell = shell_in(home.path());
    shell.substitute("registry.example.com", registry.address());
    shell.must_run(&format!(
        "export PI_CONFIG={:?} KUBECONFIG={:?} SSL_CERT_FILE={:?} PATH={:?}:$PATH XDG_RUNTIME_DIR=$HOME",
        cluster.dir().join("config"),
        kube.kubeconfig(),
        registry.ca(),
        ControlPlane::bin_dir()
    ));
    for commands in [HOLDERS_IN_PI, HOLDERS_IN_KUBERNETES, PULLS, PERSONAL_LOGIN] {
        shell.must_run(commands);
    }

    let labelled = ["--namespaces=default:*", "--namespace-selector=pull=yes", "--keep"];
    let _sync = start_sync(home.path(), &kube, "sync", &labelled);
    let _stuck = start_sync(home.path(), &kube, "stuck", &["--namespaces=default:stuck"]);
    assert_all_pull(&mut shell);
    shell.must_run("kubectl label namespace unlabelled pull- && pi credential disable acme:stuck");

    registry.set_password("second", "new-password").unwrap();
    // Windows tools save a file with a byte-order mark.
    shell.must_run(r"printf '\xef\xbb\xbfnew-password\r\n' >new-password");
    shell.must_run(READER);
    let [rotate, verify] = &page::steps(&part("# Rotate", "## Options"))[..] else { panic!("two steps") };
    let searches = page::steps(&part("## Find what is left", "## Undo"));
    for step in [rotate].into_iter().chain(&searches).chain([verify]) {
        follow_and_act(step, &mut shell);
    }
    shell.must_run(&as_new_user(&rotate.commands));

    registry.remove_user("bob").unwrap();
    assert_all_pull(&mut shell);
    shell.must_run(&verify.commands);
    assert_personal_login_is_not_stored(&mut shell);
    shell.must_run("pi secret get carol-logins --reveal -r us-central1 | grep -q her-password");
    shell.must_run("copy mixed regcred | grep -q dave");
    shell.must_run("kubectl get secrets -n own -l team=own -o name | grep -q regcred");
}

fn start_sync(home: &Path, kube: &ControlPlane, credential: &str, options: &[&str]) -> Supervised {
    let config = format!("--config={}/{credential}.yaml", home.display());
    let kubeconfig = format!("--kubeconfig={}", kube.kubeconfig().display());
    let arguments = [&["sync", &config, &kubeconfig], options].concat();
    Supervised::start(&home.join(format!("{credential}.log")), &bin_dir().unwrap().join("pi"), &arguments)
        .unwrap()
}

/// The guide from one heading to another.
fn part(from: &str, to: &str) -> String {
    let page = read(PAGE);
    page[page.find(from).unwrap()..page.find(to).unwrap()].to_owned()
}

/// Runs a step with the options for a new user, and then the guide's remedy for each found login.
/// A search must then succeed.
fn follow_and_act(step: &Step, shell: &mut Shell) {
    let commands = as_new_user(&step.commands)
        .replace("outdated regcred", "outdated regcred --old-username=bob")
        .replace("pi cluster logins", "pi --config $OPERATOR cluster logins")
        .replace("pi secret readers", "pi --config auditor.yaml secret readers");
    let ran = shell.run(&commands);
    println!("$ {commands}{}", ran.output);
    if commands.contains("pi secret rotate") {
        return assert_eq!(ran.failures, [7], "the mirror keeps the old password");
    }
    if !commands.contains("outdated") {
        return assert!(ran.failures.is_empty());
    }
    assert_eq!(ran.failures, [7], "each search has something to find");

    for row in ran.output.lines().filter_map(|line| line.strip_suffix("same user")) {
        let (remedy, region, namespace, name, registry) = match Vec::from_iter(row.split_whitespace())[..] {
            [region, namespace, name, registry] => {
                (as_new_user(&block_with("update NAME")), region, namespace, name, registry)
            }
            [namespace, name, key, entries, registry] => {
                (repair(key, entries), US, namespace, name, registry)
            }
            _ => panic!("unknown row: {row}"),
        };
        let values = [
            ("NAMESPACE", namespace),
            ("NAME", name),
            ("REGISTRY", registry),
            ("REGION", region),
            ("USER", "second"),
        ];
        shell.must_run(&values.iter().fold(remedy, |text, (word, value)| text.replace(word, value)));
    }
    shell.must_run(&commands);
}

fn as_new_user(commands: &str) -> String {
    commands.replace("--docker-password-stdin", "--docker-password-stdin --docker-username=second")
}

/// The guide's commands for a Secret in Kubernetes.
fn repair(key: &str, entries: &str) -> String {
    match (key, entries) {
        (".dockercfg", "1") => block_with("kubectl delete") + &block_with("create NAME --docker-server"),
        (_, "1") => block_with("create NAME --docker-server"),
        _ => block_with("create repair"),
    }
}

/// The block that contains `text`, in the guide or in its repair of a hand-made Secret.
fn block_with(text: &str) -> String {
    let rare_cases = read("docs/rare-cases.md");
    let sections = markdown::sections(&rare_cases, 3);
    let repair = sections.iter().find(|section| section.heading.starts_with("A hand-made")).unwrap();

    let blocks = markdown::texts_of(&(read(PAGE) + repair.text), "sh skip");
    blocks.into_iter().find(|block| block.contains(text)).unwrap()
}

/// Pulls with the helper and the kubelet's plugin in each region, and with each Kubernetes Secret.
fn assert_all_pull(shell: &mut Shell) {
    let mut pulls = Vec::from(NAMESPACES.map(|namespace| format!("pull copy {namespace} regcred")));
    for region in [US, EU] {
        for namespace in ["default", "ci"] {
            let variables = format!("PI_REGION={region} PI_NAMESPACE={namespace}");
            pulls.extend(["helper", "plugin"].map(|source| format!("{variables} pull {source}")));
        }
    }

    for commands in pulls {
        // A copy changes only when the sync has seen the new password.
        let may_retry = commands.starts_with("pull copy");
        let step = Step { line: 0, commands, may_retry, shown: None };
        let ran = run(&step, shell);
        assert!(ran.failures.is_empty(), "{}: {}", step.commands, ran.output);
    }
}
