//! The guides to keyless login and to manifests, on a running region of one node. A local issuer
//! takes the place of GitHub, and a shell function that of `systemctl`.

use std::fs;

use pi_dev::{Role, bin_dir};
use pi_e2e::{Issuer, Pi, Registry, TestCluster, US, one_region};
use serde_json::json;
use tempfile::TempDir;

use super::shell::Shell;
use super::{follow, output, page, root};

const GITHUB: &str = "https://token.actions.githubusercontent.com";
/// A reader needs no more commands from a running region to a pull.
const COMMANDS_MAX: usize = 5;

async fn region(name: &str, issuers: Option<String>) -> TestCluster {
    let cluster = TestCluster::start(name, |spec| {
        one_region(spec);
        spec.nodes = 1;
        spec.region_settings.extend(issuers.map(|issuer| ("issuers".to_owned(), format!("[{issuer}]"))));
    });
    cluster.await.unwrap()
}

/// A shell with the programs, in an empty home directory.
fn shell() -> (Shell, TempDir) {
    let home = tempfile::tempdir().unwrap();
    let mut shell = Shell::start(home.path());
    shell.must_run(&format!("PATH='{}':$PATH; export XDG_RUNTIME_DIR=$HOME", bin_dir().unwrap().display()));
    (shell, home)
}

/// The shell of an operator who is also root on the node.
fn operator(cluster: &TestCluster, issuer: &Issuer) -> (Shell, TempDir) {
    let node = cluster.process(Role::Region, US, 1);
    let (config, pid) = (node.config().display().to_string(), node.pid.unwrap());
    let (mut shell, home) = shell();

    // A reader types slower than a node reloads, so the function waits for the issuer's keys.
    shell.must_run(&format!(
        r#"export PI_CONFIG='{}/config'
        systemctl() {{
            [ "$*" = 'reload pi-region' ] && grep -q '{}' '{config}' && kill -HUP {pid} || return 1
            for _ in $(seq 600); do
                case $(pi get issuers 2>&1) in *current*) return;; esac
                sleep 0.1
            done
            return 1
        }}"#,
        cluster.dir().display(),
        issuer.url()
    ));

    shell.substitute("/etc/pi-region.toml", &config);
    shell.substitute(r#"kind = "github""#, &format!("kind = \"github\"\nca = {:?}", issuer.ca()));
    shell.substitute(GITHUB, issuer.url());
    shell.substitute(" is pi/", " is pi-dev/");
    (shell, home)
}

/// The shell of a job of GitHub Actions. It has no key and no configuration.
fn job(cluster: &TestCluster, issuer: &Issuer, registry: &Registry) -> (Shell, TempDir) {
    let (mut shell, home) = shell();
    shell.must_run(&format!(
        "export ACTIONS_ID_TOKEN_REQUEST_URL='{}/token?api-version=2.0' ACTIONS_ID_TOKEN_REQUEST_TOKEN=request-token
        export SSL_CERT_FILE={:?}
        cp {:?} ca.crt
        install -D {:?} .config/containers/certs.d/{}/ca.crt",
        issuer.url(),
        issuer.ca(),
        cluster.ca().unwrap(),
        registry.ca(),
        registry.address()
    ));

    shell.substitute("pi.example.com:7100", &cluster.gateways()[0]);
    shell.substitute("registry.example.com", registry.address());
    (shell, home)
}

/// The commands of a block. Here-documents and continued lines belong to their command.
fn count_commands(block: &str) -> usize {
    let joined = block.replace("\\\n", " ");
    let mut lines = joined.lines();
    let mut count = 0;
    while let Some(line) = lines.next() {
        assert!(!line.contains([';', '&', '|', '$']), "several commands in one line: {line}");
        count += 1;
        if line.ends_with("<<'END'") {
            lines.find(|line| *line == "END").expect("the here-document ends");
        }
    }
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_commands_lead_from_a_running_region_to_a_keyless_pull_without_a_restart() {
    let Some(issuer) = Issuer::start_or_skip() else { return };
    let cluster = region("guide-keyless", None).await;
    let registry = Registry::start(&[("bob", "s3cret")]).await.unwrap();
    registry.push("team/app", "v1", 1_000).await.unwrap();
    let server = format!("--docker-server={}", registry.address());
    let store = ["secret", "create", "regcred", &server, "--docker-username=bob", "--docker-password=s3cret"];
    Pi::of(&cluster, "acme").await.unwrap().ok(&store).await;

    let page = fs::read_to_string(root().join("docs/operating/oidc.md")).unwrap();
    let section = page.split("\n## ").find(|it| it.starts_with("Pull without a key")).unwrap();
    let steps = page::steps(section);
    assert!(steps.iter().map(|step| count_commands(&step.commands)).sum::<usize>() <= COMMANDS_MAX);

    let (pull, setup) = steps.split_last().unwrap();
    let (mut operator, _home) = operator(&cluster, &issuer);
    for step in setup {
        let printed = operator.must_run(&step.commands);
        assert!(step.shown.as_ref().is_none_or(|shown| output::matches(&shown.text, &printed)), "{printed}");
    }

    // The same commands fail in another repository, so the token is what allows the pull.
    let (mut job, home) = job(&cluster, &issuer, &registry);
    let run_in = |id| issuer.set(&json!({"github": {"claims": {"sub": "job", "repository_id": id}}}));
    run_in("654321");
    assert_eq!(job.run(&pull.commands).failures.len(), 1);
    run_in("123456");
    job.must_run(&pull.commands);

    assert!(home.path().join("app/index.json").exists());
    assert!(cluster.process(Role::Region, US, 1).alive(), "the node is still the same process");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_of_the_guide_to_manifests_work() {
    let Some(issuer) = Issuer::start_or_skip() else { return };
    let cluster = region("guide-manifests", Some(issuer.setting("github", "github"))).await;

    let (mut shell, _home) = operator(&cluster, &issuer);
    follow("docs/operating/access-manifests.md", &mut shell);
}
