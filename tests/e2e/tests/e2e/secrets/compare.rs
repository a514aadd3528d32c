//! A rotation that misses a region is visible: `pi secret compare`, the note about other regions,
//! and the warnings of `pi apply`.

use pi_dev::Role;
use pi_e2e::command::output_of;
use pi_e2e::files::write_in;
use pi_e2e::{EU, Exit, Pi, TestCluster, US, assert_has};
use pi_test_support::preload;
use serde_json::{Value, json};

use super::phrases::WARNING;

const LEFT_OUT: &str = "left out";
const LOGIN: &str = "--docker-server=127.0.0.1:1 --docker-username=bob --docker-password";

/// Two regions that both have the secret `db`. The context names [`US`].
async fn start(name: &str) -> (TestCluster, Pi) {
    let cluster = TestCluster::start(name, |spec| spec.nodes = 1).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    pi.line(&format!("secret create db {LOGIN}=hidden-1 --all-regions"), Exit::Success).await;
    (cluster, pi)
}

/// The letter of each row, or `-` for a missing login. [`EU`] comes before [`US`].
async fn letters(pi: &Pi, arguments: &str, code: Exit) -> String {
    let line = format!("secret compare {arguments} -o=json");
    let ran = pi.ends(&Vec::from_iter(line.split(' ')), code).await;
    assert!(["hidden", "bob"].iter().all(|part| !format!("{ran:?}").contains(part)), "{ran:?}");

    let all: Value = serde_json::from_str(&ran.out).unwrap();
    all["logins"].as_array().unwrap().iter().map(|row| row["login"].as_str().unwrap_or("-")).collect()
}

/// Runs a command that must print `advice`. `pi` does not wait long for another region, so it gets
/// a slow clock.
async fn assert_advice(pi: &Pi, line: &str, code: Exit, advice: &str) {
    let dir = tempfile::tempdir().unwrap();
    let mut command = pi.command(&Vec::from_iter(line.split(' '))).unwrap();
    command.env("LD_PRELOAD", preload::slow_clock(dir.path(), &["pi"]).unwrap());

    let ran = output_of(command).await.unwrap();
    assert_eq!(ran.code, code, "pi {line}: {ran:#?}");
    assert_has(&ran.printed(), &[advice]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_logins_have_equal_letters() {
    let (cluster, pi) = start("compare").await;
    assert_eq!(letters(&pi, "db", Exit::Success).await, "AA");
    pi.line(&format!("secret update db {LOGIN}=hidden-2"), Exit::Success).await;
    assert_eq!(letters(&pi, "db -n default", Exit::Differs).await, "BA");
    assert_eq!(letters(&pi, &format!("db -r {EU}"), Exit::Success).await, "A");

    // Spelling and email address make no difference, but a token does.
    for (region, token) in [(US, "hidden-3"), (EU, "hidden-4")] {
        let payload = json!({"auths": {
            "https://127.0.0.1:1/v1/": {"username": "bob", "password": "hidden-2", "email": region},
            "127.0.0.1:2": {"identitytoken": token},
        }});
        let file = write_in(cluster.dir(), "input", payload.to_string());
        pi.line(&format!("secret create web -n dev -r {region} --from-file={file}"), Exit::Success).await;
    }
    assert_eq!(letters(&pi, "web", Exit::Differs).await, "AAAB");
    assert_eq!(letters(&pi, "--registry=127.0.0.1:1", Exit::Differs).await, "BAAA");
    assert_eq!(letters(&pi, "--registry=127.0.0.1:1 -n dev", Exit::Success).await, "AA");

    let file = cluster.dir().join("limited.yaml");
    let options = format!("--tenant=acme --role=read,access --namespaces=dev --output={}", file.display());
    pi.line(&format!("credential create limited {options}"), Exit::Success).await;
    let compare = "secret compare --registry=127.0.0.1:1";
    let limited = Pi::with_config(file).line(compare, Exit::Success).await;
    assert_eq!([WARNING, "limited to the namespaces dev"].map(|it| limited.matches(it).count()), [1, 1]);
    assert!(!pi.line(compare, Exit::Differs).await.contains(WARNING));

    pi.line("secret delete db", Exit::Success).await;
    assert_eq!(letters(&pi, "db", Exit::Differs).await, "A-");
    pi.line("secret compare missing", Exit::Error).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_names_the_regions_in_which_the_secret_is_still_deleted() {
    let (cluster, pi) = start("still-deleted").await;
    let key = cluster.dir().join("writer.yaml").display().to_string();
    pi.line(&format!("credential create writer --tenant=acme --role=write --output={key}"), Exit::Success)
        .await;
    pi.line(&format!("config set-credentials writer --from-file={key}"), Exit::Success).await;

    for user in ["tenant", "writer"] {
        pi.line("secret delete db --all-regions", Exit::Success).await;
        let rollback = format!("--user={user} secret rollback db");
        let in_eu = format!("{rollback} -n default -r {EU}");
        let printed = pi.line(&rollback, Exit::Success).await;
        assert!(printed.contains(&format!("{LEFT_OUT} {EU}")) && printed.contains(&in_eu), "{printed}");
        assert!(pi.line(&in_eu, Exit::Success).await.contains("restored"));
    }

    pi.line(&format!("secret create only-us {LOGIN}=hidden-0"), Exit::Success).await;
    pi.line("secret delete only-us", Exit::Success).await;
    assert!(!pi.line("secret rollback only-us", Exit::Success).await.contains(LEFT_OUT));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_names_the_regions_that_its_context_leaves_out() {
    let (mut cluster, pi) = start("left-out").await;
    let update = format!("secret update db {LOGIN}=hidden-2");
    for (line, code) in [
        (update.as_str(), Exit::Success),
        ("secret rollback db", Exit::Success),
        ("secret delete db --dry-run", Exit::Success),
        ("secret delete --all --dry-run", Exit::Success),
        ("secret verify db", Exit::Error),
    ] {
        assert_advice(&pi, line, code, &format!("{LEFT_OUT} {EU}")).await;
        assert!(!pi.line(&format!("{line} -r {US}"), code).await.contains(LEFT_OUT));
    }

    let key = cluster.dir().join("writer.yaml");
    pi.line(
        &format!("credential create writer --tenant=acme --role=write --output={}", key.display()),
        Exit::Success,
    )
    .await;
    pi.line(&format!("config set-credentials writer --from-file={}", key.display()), Exit::Success).await;
    assert_advice(&pi, &format!("{update} --user=writer"), Exit::Success, &format!("{LEFT_OUT} {EU}")).await;

    // With this timeout, a command that waited for the region would outlast the test.
    cluster.stop(Role::Region, EU, 1).await.unwrap();
    assert_advice(&pi, &format!("{update} --request-timeout=10m"), Exit::Success, "secret/db").await;
    assert_eq!(letters(&pi, "db", Exit::Partial).await, "A");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_refuses_an_outdated_copy_and_warns_of_a_removed_login() {
    let (cluster, pi) = start("outdated").await;
    let export =
        async |region| pi.ok(&["secret", "get", "db", "--reveal", "-o=yaml", "-r", region]).await.out;
    let apply = |text: &str, region| {
        format!("apply -f {} -r {region} --dry-run=server", write_in(cluster.dir(), "input", text))
    };

    pi.line(&format!("secret update db {LOGIN}=hidden-2"), Exit::Success).await;
    assert_advice(&pi, &apply(&export(EU).await, US), Exit::Error, "replaced this login").await;
    pi.line(&apply(&export(US).await, EU), Exit::Success).await;

    pi.line(&format!("secret update db {LOGIN}=hidden-2 -r {EU}"), Exit::Success).await;
    pi.line(&format!("secret update db --merge {}=hidden-3", LOGIN.replace(":1", ":2")), Exit::Success).await;
    let copied = pi.line(&apply(&export(EU).await, US), Exit::Success).await;
    assert!(copied.contains("the login for 127.0.0.1:2 was removed"), "{copied}");
}
