//! Pulls from a real Gitea, which issues bearer tokens and has rights for each organisation, and
//! what `--verify` says about its logins.

use std::process::Command;

use pi_e2e::command::{path_with_programs, succeed};
use pi_e2e::files::write_in;
use pi_e2e::gitea::{Gitea, PASSWORD, Team};
use pi_e2e::{Exit, Pi, TestCluster, assert_has, one_node, shared, tenant};
use pi_test_support::preload;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_and_skopeo_pull_from_gitea_with_a_stored_token() {
    let Some(gitea) = Gitea::shared_or_skip().await else { return };
    let Team { user, image } = gitea.create_team().await;
    let cluster = TestCluster::start("gitea-pulls", |spec| {
        one_node(spec);
        spec.kubelets = 1;
        spec.kubelet_settings.push(("pull.registry_ca".to_owned(), gitea.ca().display().to_string()));
    });
    let cluster = cluster.await.unwrap();
    let pi = Pi::configured(cluster.dir()).patient();

    let token = gitea.create_token(&user, "pulls", "read:package");
    let login =
        format!("--docker-server={} --docker-username={user} --docker-password={token}", gitea.address());
    pi.line(&format!("secret create regcred {login}"), Exit::Success).await;

    let pull = async |pod: &str, code| {
        let options = "--image-pull-secrets=regcred --image-pull-policy=Always";
        pi.line(&format!("run {pod} --image={image} {options}"), Exit::Success).await;
        pi.line(&format!("wait pod/{pod} --for=condition=ImagesPulled --fail-fast --timeout=5m"), code).await
    };
    pull("valid", Exit::Success).await;

    let home = tempfile::tempdir().unwrap();
    let helpers =
        write_in(home.path(), "auth.json", json!({"credHelpers": {gitea.address(): "pi"}}).to_string());
    let mut skopeo = Command::new("skopeo");
    skopeo.args([
        "--insecure-policy",
        "copy",
        "--authfile",
        &helpers,
        &format!("docker://{image}"),
        "dir:app",
    ]);
    skopeo.current_dir(&home).env_clear().env("HOME", home.path()).env("PATH", path_with_programs());
    skopeo.env("LD_PRELOAD", preload::slow_clock(home.path(), &preload::PLUGINS).unwrap());
    succeed(skopeo.env("PI_CONFIG", cluster.dir().join("config")).env("SSL_CERT_FILE", gitea.ca()));
    assert!(home.path().join("app/manifest.json").is_file());

    gitea.revoke_token(&user, "pulls");
    assert_has(&pull("revoked", Exit::Error).await, &["401", "regcred"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_image_shows_that_gitea_lets_a_valid_login_pull_nothing() {
    let Some(gitea) = Gitea::shared_or_skip().await else { return };
    let Team { user, image } = gitea.create_team().await;
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("gitea")).await.unwrap().patient();

    let create = format!(
        "secret create regcred --dry-run=server --docker-server={} --registry-ca={}",
        gitea.address(),
        gitea.ca().display()
    );
    let test = async |option: &str, user: &str, password: &str, code| {
        pi.line(&format!("{create} {option} --docker-username={user} --docker-password={password}"), code)
            .await
    };
    let with_image = format!("--verify-image={image}");

    for right in [PASSWORD, &gitea.create_token(&user, "right", "read:package")] {
        assert_has(&test("--verify", &user, right, Exit::Success).await, &["the login works"]);
        assert_has(&test(&with_image, &user, right, Exit::Success).await, &["the login can pull"]);
    }

    for wrong in ["wrong-password", &gitea.create_token(&user, "narrow", "read:user")] {
        assert_has(&test("--verify", &user, wrong, Exit::Error).await, &["401", "scope"]);
        assert_has(&test(&with_image, &user, wrong, Exit::Error).await, &["401", "Nothing was changed"]);
    }

    let outsider = gitea.create_user();
    let accepted = test("--verify", &outsider, PASSWORD, Exit::Success).await;
    assert_has(&accepted, &["the login works", "note: no pull was tested", "--verify-image"]);
    assert_has(
        &test(&with_image, &outsider, PASSWORD, Exit::Error).await,
        &["permissions", "Nothing was changed"],
    );
}
