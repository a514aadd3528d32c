//! `pi secret rotate` and `pi secret outdated` with real regions: outages, the undo, roles and
//! `--verify`. The tests of `pi-cli` cover which logins they select.

use pi_dev::Role;
use pi_e2e::{EU, Exit, Pi, Registry, TestCluster};
use serde_json::Value;

const SERVER: &str = "--docker-server=127.0.0.1:1";
const ROTATE: &str = "secret rotate db --docker-server=127.0.0.1:1 --docker-password=new-pw";

/// Two regions. Only `us-central1` has `db`, and both have `pull` with the same login.
async fn start(name: &str, server: &str) -> (TestCluster, Pi) {
    let cluster = TestCluster::start(name, |spec| spec.nodes = 1).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    for place in ["db", "pull -n shop --all-regions"] {
        pi.line(
            &format!("secret create {place} {server} --docker-username=bob --docker-password=old-pw"),
            Exit::Success,
        )
        .await;
    }
    (cluster, pi)
}

async fn password(pi: &Pi, place: &str) -> String {
    let line = format!("secret get {place} --reveal");
    let stored: Value = serde_json::from_str(&pi.ok(&Vec::from_iter(line.split(' '))).await.out).unwrap();
    let (_, login) = stored["auths"].as_object().unwrap().iter().next().unwrap();
    login["password"].as_str().unwrap().to_owned()
}

/// The passwords of `db`, of `pull` in `us-central1`, and of `pull` in [`EU`].
async fn passwords(pi: &Pi) -> [String; 3] {
    let in_eu = format!("pull -n shop -r {EU}");
    [password(pi, "db").await, password(pi, "pull -n shop").await, password(pi, &in_eu).await]
}

/// Runs the commands that a rotation has printed for its undo.
async fn undo(pi: &Pi, printed: &str) {
    for command in printed.lines().filter_map(|line| line.strip_prefix("  pi ")) {
        pi.line(command, Exit::Success).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_failed_region_a_second_run_finishes_and_the_printed_commands_undo_both() {
    let (mut cluster, pi) = start("rotate-outage", SERVER).await;
    cluster.stop(Role::Region, EU, 1).await.unwrap();
    let first = pi.line(ROTATE, Exit::Partial).await;
    assert!(first.contains("do not revoke the old password"), "{first}");
    assert_eq!([password(&pi, "db").await, password(&pi, "pull -n shop").await], ["old-pw", "new-pw"]);

    cluster.start(Role::Region, EU, 1).unwrap();
    pi.eventually_ok(&["secret", "list", "--all-regions"]).await;
    let second = pi.line(&format!("{ROTATE} --request-timeout=2m"), Exit::Success).await;
    assert_eq!(passwords(&pi).await, ["new-pw"; 3]);
    pi.line("secret outdated db --request-timeout=2m", Exit::Success).await;

    // The commands are safe to repeat.
    for _ in 0..2 {
        undo(&pi, &format!("{first}{second}")).await;
        assert_eq!(passwords(&pi).await, ["old-pw"; 3]);
    }

    pi.line(&format!("cluster history off --yes -r {EU}"), Exit::Success).await;
    let third = pi.line(&format!("{ROTATE} --request-timeout=2m"), Exit::Success).await;
    assert!(third.contains(&format!("{EU}: the region keeps no history")), "{third}");
    undo(&pi, &third).await;
    assert_eq!(passwords(&pi).await, ["old-pw", "old-pw", "new-pw"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_role_changes_nothing_and_hidden_namespaces_get_a_warning() {
    let (cluster, pi) = start("rotate-roles", SERVER).await;
    let user = async |name: &str, options: &str| {
        let file = cluster.dir().join(format!("{name}.yaml"));
        pi.line(
            &format!("credential create {name} --tenant=acme {options} --output={}", file.display()),
            Exit::Success,
        )
        .await;
        Pi::with_config(file)
    };

    for (name, roles) in [("a", "read,access"), ("b", "read,write"), ("c", "access,write")] {
        let refused = user(name, &format!("--role={roles}")).await.line(ROTATE, Exit::Error).await;
        assert!(refused.contains("permission denied") && !refused.contains("rollback"), "{refused}");
    }
    let regional = user("e", "--role=read,access,write -r us-central1").await;
    let refused = regional.line(ROTATE, Exit::Error).await;
    assert!(refused.contains("repeat the command with -r us-central1"), "{refused}");
    regional.line(&format!("{ROTATE} -r us-central1 --dry-run"), Exit::Success).await;
    assert_eq!(passwords(&pi).await, ["old-pw"; 3]);

    let limited = user("d", "--role=read,access,write --namespaces=default").await;
    let refused = limited.line(&format!("{ROTATE} --fail-if-left"), Exit::Error).await;
    assert!(refused.contains("your credential cannot search all namespaces"), "{refused}");
    assert_eq!(passwords(&pi).await, ["old-pw"; 3]);

    for line in [ROTATE, "secret outdated db"] {
        assert_eq!(
            limited.line(line, Exit::Success).await.matches("limited to the namespaces default").count(),
            1
        );
    }
    assert_eq!(passwords(&pi).await, ["new-pw", "old-pw", "old-pw"]);
    assert!(!pi.line("secret outdated db", Exit::Differs).await.contains("Warning"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_password_replaces_nothing_and_a_personal_login_stays_personal() {
    let registry = Registry::start(&[("bob", "new-pw")]).await.unwrap();
    let server = format!("--docker-server={}", registry.address());
    let (_cluster, pi) = start("rotate-verify", &server).await;
    let personal = format!("--annotation=secrets.pi/personal-logins={}", registry.address());
    pi.line(&format!("secret update pull -n shop {personal}"), Exit::Success).await;

    let rotate = format!("secret rotate db {server} --verify --registry-ca={}", registry.ca().display());
    assert!(
        pi.line(&format!("{rotate} --docker-password=wrong-pw"), Exit::Error)
            .await
            .contains("--verify failed")
    );
    assert_eq!(passwords(&pi).await, ["old-pw"; 3]);

    assert!(
        pi.line(&format!("{rotate} --docker-password=new-pw"), Exit::Success)
            .await
            .contains("the login works")
    );
    assert_eq!(passwords(&pi).await, ["new-pw"; 3]);
    let stored = pi.json(&["secret", "get", "pull", "-n", "shop"]).await;
    assert_eq!(stored["metadata"]["annotations"]["secrets.pi/personal-logins"], registry.address());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_label_does_not_make_a_login_the_later_one() {
    let (_cluster, pi) = start("rotate-label", SERVER).await;
    pi.line(&format!("{ROTATE} -r us-central1"), Exit::Success).await;

    pi.line(&format!("label secret pull team=web -n shop -r {EU}"), Exit::Success).await;
    let found = pi.line("secret outdated pull -n shop", Exit::Differs).await;
    assert!(found.contains("The search uses the one in us-central1"), "{found}");

    // A copy that was created after the rotation does not choose the old login.
    let login = "--docker-username=bob --docker-password=guessed-pw";
    pi.line(&format!("secret create db -r {EU} {SERVER} {login}"), Exit::Success).await;
    pi.line("label secret db team=web", Exit::Success).await;
    let refused = pi.line(ROTATE, Exit::Error).await;
    let advice = format!("`pi secret update db {SERVER} --docker-password-stdin -n default -r {EU}`");
    assert!(refused.contains(&advice), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_registry_that_refuses_the_new_password_and_not_the_old_one_stops_a_rotation() {
    let mut registry = Registry::start(&[("bob", "old-pw")]).await.unwrap();
    let server = format!("--docker-server={}", registry.address());
    let (_cluster, pi) = start("rotate-typo", &server).await;
    let ca = format!("--registry-ca={}", registry.ca().display());
    let rotate = |rest: &str| format!("secret rotate db {server} {ca} --docker-password={rest}");

    let refused = pi.line(&rotate("new-pw"), Exit::Error).await;
    assert!(refused.contains("refuses the new login, but not the old one"), "{refused}");
    pi.line(&rotate("new-pw --force --verify"), Exit::Error).await;
    assert_eq!(passwords(&pi).await, ["old-pw"; 3]);
    pi.line(&rotate("new-pw --force"), Exit::Success).await;

    let both_refused = pi.line(&rotate("third-pw"), Exit::Success).await;
    assert!(both_refused.contains("the registry refuses it, and the old password too"), "{both_refused}");

    registry.set_password("bob", "fourth-pw").unwrap();
    let accepted = pi.line(&rotate("fourth-pw"), Exit::Success).await;
    assert!(!accepted.contains("untested"), "{accepted}");

    registry.stop();
    assert!(pi.line(&rotate("fifth-pw"), Exit::Success).await.contains("the new password is untested"));
    assert_eq!(passwords(&pi).await, ["fifth-pw"; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_that_keeps_the_old_password_gives_exit_code_7_and_other_users_are_only_counted() {
    let (_cluster, pi) = start("rotate-left", SERVER).await;
    let mirror = "--docker-server=mirror.test --docker-username=bob --docker-password=old-pw";
    pi.line(&format!("secret create mirror {mirror}"), Exit::Success).await;
    let other = "--docker-username=eve --docker-password=her-pw";
    pi.line(&format!("secret create theirs -n web {SERVER} {other}"), Exit::Success).await;

    pi.line(&format!("{ROTATE} --dry-run"), Exit::Differs).await;
    assert_eq!(passwords(&pi).await, ["old-pw"; 3]);
    let printed = pi.line(ROTATE, Exit::Differs).await;
    assert_eq!(passwords(&pi).await, ["new-pw"; 3]);
    assert!(printed.contains("mirror.test") && !printed.contains("theirs"), "{printed}");
    assert!(printed.contains("logins of other users for this registry are unchanged: 1"), "{printed}");

    // A second run no longer knows the old password.
    pi.line(ROTATE, Exit::Success).await;
    pi.line(&format!("{ROTATE} --fail-if-left"), Exit::Differs).await;
    pi.line("secret update mirror --docker-server=mirror.test --docker-password=new-pw", Exit::Success).await;
    pi.line(&format!("{ROTATE} --fail-if-left"), Exit::Success).await;
}
