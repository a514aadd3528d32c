//! Follows `docs/company.md` with six teams, a real API server, and pulls with Skopeo.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_e2e::files::{read, root};
use pi_e2e::sync_pod::Pod;
use pi_e2e::{ControlPlane, Registry, TestCluster, assert_has, eventually};

use super::shell::Shell;
use super::{BE_PATIENT, page, shell_in};

const TEAMS: [&str; 6] = ["team-api", "team-data", "team-mail", "team-ops", "team-shop", "team-web"];
const PULL: &str = "skopeo copy -q docker://registry.example.com/team/app:v1 dir:app";

/// A team's secret for another registry. No test pulls from there.
const STORE_OWN: &str = "echo of-team-web | pi --config team-web.yaml secret create own -n team-web \
                         --all-regions --docker-server=127.0.0.1:1 --docker-username=web --docker-password-stdin";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn six_teams_share_one_secret_which_one_command_rotates() {
    if let Some(reason) = ControlPlane::skip_reason() {
        return pi_test_report::skip(reason);
    }
    if pi_test_report::lacks(&["skopeo"]) {
        return;
    }
    let kube = ControlPlane::start(&[]).await.unwrap();
    let cluster = TestCluster::start("company", |spec| (spec.nodes, spec.kubelets) = (1, 0)).await.unwrap();
    let registry = Registry::start(&[("company", "first-password")]).await.unwrap();
    registry.push("team/app", "v1", 1_000).await.unwrap();

    let blocks = Vec::from_iter(page::steps(&read("docs/company.md")).into_iter().map(|step| step.commands));
    let [as_operator, store, add_team, set_up_machine, install_sync, rotate_and_audit] = blocks.as_slice()
    else {
        panic!("the page has other blocks: {blocks:?}");
    };

    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [mut admin, mut machine] = homes.each_ref().map(|home| shell_of(home.path(), &registry));
    let (config, kubeconfig, tools) =
        (cluster.dir().join("config"), kube.kubeconfig(), ControlPlane::bin_dir());
    admin.must_run(&format!("export PI_CONFIG={config:?} KUBECONFIG={kubeconfig:?} PATH={tools:?}:$PATH"));
    admin.must_run(&format!(
        "{BE_PATIENT}\necho first-password >password; echo second-password >new-password"
    ));

    admin.must_run(as_operator);
    admin.must_run(store);
    for team in TEAMS {
        kube.create_namespace(team, &[]).await.unwrap();
        admin.must_run(&add_team.replace("team-web", team));
    }
    admin.must_run(STORE_OWN);
    assert_eq!(
        admin.run("pi --config team-web.yaml secret delete base -n shared --all-regions").failures,
        [1]
    );

    machine.must_run(&format!("cp {:?} .", homes[0].path().join("team-web-pulls.yaml")));
    machine.must_run(set_up_machine);
    machine.must_run(PULL);

    admin.must_run(install_sync);
    let pod = Pod::of_sync(&kube, "pi-sync").await;
    let _sync = pod.start_sync();
    await_copy(&kube, "team-web", "own", "of-team-web").await;
    for team in TEAMS {
        await_copy(&kube, team, "base", "first-password").await;
    }

    registry.set_password("company", "second-password").unwrap();
    assert_has(&admin.must_run(rotate_and_audit), &["shared/base", "team-web/own", "team-web-pulls"]);
    machine.must_run(PULL);
    for team in TEAMS {
        await_copy(&kube, team, "base", "second-password").await;
    }

    let stored = admin.must_run("pi secret list -A --all-regions");
    assert_eq!(stored.matches("registry.example.com").count(), 2, "one secret in each region: {stored}");
}

fn shell_of(home: &std::path::Path, registry: &Registry) -> Shell {
    let mut shell = shell_in(home);
    shell.must_run(&format!("export SSL_CERT_FILE={:?} XDG_RUNTIME_DIR=$HOME", registry.ca()));
    shell.substitute("registry.example.com", registry.address());
    shell.substitute("/usr/share/pi-secrets/helm", root().join("deploy/helm").to_str().unwrap());
    shell
}

async fn await_copy(kube: &ControlPlane, namespace: &str, name: &str, password: &str) {
    let has_password = || async {
        let copy = kube.get(&format!("/api/v1/namespaces/{namespace}/secrets/{name}")).await.unwrap()?;
        let payload = STANDARD.decode(copy["data"][".dockerconfigjson"].as_str()?).unwrap();
        String::from_utf8(payload).unwrap().contains(password).then_some(())
    };
    eventually(&format!("{namespace}/{name} has its password"), has_password).await.unwrap();
}
