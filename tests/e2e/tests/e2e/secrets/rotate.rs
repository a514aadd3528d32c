//! `pi secret rotate` and `pi secret outdated` with real regions: outages, the undo, roles and
//! `--verify`. The tests of `pi-cli` cover which logins they select.

use pi_dev::Role;
use pi_e2e::files::write_in;
use pi_e2e::{EU, Exit, Pi, Registry, Shared, TestCluster, assert_has, shared, tenant};
use serde_json::{Value, json};

use super::phrases::WARNING;

const SERVER: &str = "--docker-server=127.0.0.1:1";
const ROTATE: &str = "secret rotate db --docker-server=127.0.0.1:1 --docker-password=new-pw";
const UNTESTED: &str = "the new password is untested";
/// The advice to run a rotation again.
const REPEAT: &str = "repeat";

/// A new tenant of the shared cluster, with the secrets of [`store_old_login`].
async fn start(server: &str) -> (Shared, Pi) {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("rotate")).await.unwrap();
    store_old_login(&pi, server).await;
    (cluster, pi)
}

/// Like [`start`], for a test that stops a region or acts as its operator.
async fn start_own(name: &str) -> (TestCluster, Pi) {
    let cluster = TestCluster::start(name, |spec| spec.nodes = 1).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    store_old_login(&pi, SERVER).await;
    (cluster, pi)
}

/// Only `us-central1` gets `db`, and both regions get `pull` with the same login.
async fn store_old_login(pi: &Pi, server: &str) {
    for place in ["db", "pull -n shop --all-regions"] {
        pi.line(
            &format!("secret create {place} {server} --docker-username=bob --docker-password=old-pw"),
            Exit::Success,
        )
        .await;
    }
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
    let (mut cluster, pi) = start_own("rotate-outage").await;
    cluster.stop(Role::Region, EU, 1).await.unwrap();
    let first = pi.line(ROTATE, Exit::Partial).await;
    assert!(first.contains("do not revoke the old password"), "{first}");
    assert_eq!([password(&pi, "db").await, password(&pi, "pull -n shop").await], ["new-pw"; 2]);
    pi.line(ROTATE, Exit::Partial).await;

    // Only the returned region has the old password now, and it lacks the named secret.
    cluster.start(Role::Region, EU, 1).unwrap();
    pi.eventually_ok(&["secret", "list", "--all-regions"]).await;
    pi.line(&format!("label secret pull team=web -n shop -r {EU} --request-timeout=2m"), Exit::Success).await;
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
    let (cluster, pi) = start_own("rotate-roles").await;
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
    assert!(refused.contains(&format!("{REPEAT} the command with -r us-central1")), "{refused}");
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
    assert!(!pi.line("secret outdated db", Exit::Differs).await.contains(WARNING));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_password_replaces_nothing_and_a_personal_login_stays_personal() {
    let registry = Registry::start(&[("bob", "new-pw")]).await.unwrap();
    let server = format!("--docker-server={}", registry.address());
    let (_cluster, pi) = start(&server).await;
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
    let (_cluster, pi) = start(SERVER).await;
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
async fn a_real_registry_that_refuses_only_the_new_password_stops_a_rotation() {
    let mut registry = Registry::start(&[("bob", "old-pw")]).await.unwrap();
    let server = format!("--docker-server={}", registry.address());
    let (_cluster, pi) = start(&server).await;
    let ca = format!("--registry-ca={}", registry.ca().display());
    let rotate = |rest: &str| format!("secret rotate db {server} {ca} --docker-password={rest}");

    let refused = pi.line(&rotate("new-pw"), Exit::Error).await;
    assert!(refused.contains("refuses the new login, but not the old one"), "{refused}");
    pi.line(&rotate("new-pw --force --verify"), Exit::Error).await;
    assert_eq!(passwords(&pi).await, ["old-pw"; 3]);
    pi.line(&rotate("new-pw --force"), Exit::Success).await;

    let both_refused = pi.line(&rotate("third-pw"), Exit::Differs).await;
    assert_eq!(passwords(&pi).await, ["third-pw"; 3]);
    assert!(both_refused.contains("refuses the new login, and the old one too"), "{both_refused}");

    registry.set_password("bob", "fourth-pw").unwrap();
    let accepted = pi.line(&rotate("fourth-pw"), Exit::Success).await;
    assert!(!accepted.contains(UNTESTED), "{accepted}");

    registry.stop();
    assert!(pi.line(&rotate("fifth-pw"), Exit::Success).await.contains(UNTESTED));
    assert_eq!(passwords(&pi).await, ["fifth-pw"; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_that_keeps_the_old_password_gives_exit_code_7_and_other_users_are_only_counted() {
    let (_cluster, pi) = start(SERVER).await;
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

    for option in ["", " --fail-if-left"] {
        assert!(
            pi.line(&format!("{ROTATE}{option}"), Exit::Differs).await.contains("mirror.test   old password")
        );
    }

    // Another password of the same user is not the old one.
    pi.line("secret update mirror --docker-server=mirror.test --docker-password=own-pw", Exit::Success).await;
    for option in ["", " --fail-if-left"] {
        assert!(
            pi.line(&format!("{ROTATE}{option}"), Exit::Success).await.contains("mirror.test   same user")
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_rotation_finds_the_old_password_wherever_the_first_one_did() {
    let (_cluster, pi) = start(SERVER).await;
    let dir = tempfile::tempdir().unwrap();
    pi.line(ROTATE, Exit::Success).await;
    pi.line("secret update db --purge", Exit::Success).await;

    for auths in [
        json!({"mirror.test": {"username": "oauth2", "password": "old-pw"}}),
        json!({"mirror.test": {"identitytoken": "old-pw"}}),
        json!({"127.0.0.1:1": {"username": "bob", "password": "new-pw", "identitytoken": "old-pw"}}),
        json!({"127.0.0.1:1": {"username": "old-pw", "password": "x-oauth-basic"}}),
    ] {
        let file = write_in(dir.path(), "left.json", json!({"auths": auths}).to_string());
        pi.line(&format!("secret create left -r {EU} --from-file={file}"), Exit::Success).await;
        assert!(pi.line(ROTATE, Exit::Differs).await.contains("   old password"), "{auths}");
        pi.line(&format!("secret delete left -r {EU}"), Exit::Success).await;
    }
    pi.line(ROTATE, Exit::Success).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_rotation_gives_the_new_password_to_no_login_that_was_stored_later() {
    let (_cluster, pi) = start(SERVER).await;
    pi.line(&format!("{ROTATE} -r us-central1"), Exit::Success).await;
    let stolen = format!("{SERVER} --docker-username=bob --docker-password=old-pw");
    pi.line(&format!("secret create planted {stolen}"), Exit::Success).await;

    assert!(pi.line(ROTATE, Exit::Differs).await.contains("planted"));
    assert_eq!(passwords(&pi).await, ["new-pw"; 3]);
    assert_eq!(password(&pi, "planted").await, "old-pw");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_rotation_trusts_no_earlier_login_that_only_one_region_remembers() {
    let (_cluster, pi) = start(SERVER).await;
    let login = |password: &str| format!("{SERVER} --docker-username=bob --docker-password={password}");
    for line in [
        format!("secret create db -r {EU} {}", login("guessed-pw")),
        format!("secret rotate db -r {EU} {}", login("old-pw")),
        format!("secret create planted {}", login("guessed-pw")),
    ] {
        pi.line(&line, Exit::Success).await;
    }
    // The guess is replaced again, now later than the planted secret was stored.
    pi.line(&format!("secret update db -r {EU} {} --force", login("guessed-pw")), Exit::Success).await;
    pi.line(&format!("secret rotate db -r {EU} {} --force", login("old-pw")), Exit::Success).await;

    pi.line(ROTATE, Exit::Success).await;
    pi.line(ROTATE, Exit::Differs).await;
    assert_eq!(password(&pi, "planted").await, "guessed-pw");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_rotation_does_not_take_the_own_login_of_a_missed_region_for_the_old_one() {
    let (_cluster, pi) = start(SERVER).await;
    let own = format!("secret create db -r {EU} {SERVER} --docker-username=bob --docker-password=own-pw");
    pi.line(&own, Exit::Success).await;
    pi.line(&format!("{ROTATE} -r us-central1"), Exit::Success).await;

    assert!(pi.line(ROTATE, Exit::Error).await.contains("has different logins in eu-west1 and us-central1"));
    assert_eq!(password(&pi, &format!("db -r {EU}")).await, "own-pw");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_after_an_update_of_the_named_secret_only_reports_the_others() {
    let (_cluster, pi) = start(SERVER).await;
    pi.line(&format!("secret update db {SERVER} --docker-password=new-pw"), Exit::Success).await;

    pi.line(ROTATE, Exit::Differs).await;
    assert_eq!(passwords(&pi).await, ["new-pw", "old-pw", "old-pw"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_to_a_replaced_login_changes_nothing_without_force() {
    let (_cluster, pi) = start(SERVER).await;
    pi.line(ROTATE, Exit::Success).await;
    // This secret has never had the old password, so its region would accept that.
    let login = format!("{SERVER} --docker-username=bob --docker-password=new-pw");
    pi.line(&format!("secret create added {login}"), Exit::Success).await;

    for named in ["db", "added"] {
        let back = format!("secret rotate {named} {SERVER} --docker-password=old-pw");
        let refused = pi.line(&back, Exit::Error).await;
        assert_has(&refused, &["shop: secret/pull", "Nothing was changed", "add --force"]);
        assert!(!refused.contains(REPEAT), "{refused}");
        assert_eq!(passwords(&pi).await, ["new-pw"; 3]);
        assert_eq!(password(&pi, "added").await, "new-pw");
    }

    pi.line(&format!("secret rotate db {SERVER} --docker-password=old-pw --force"), Exit::Success).await;
    assert_eq!(passwords(&pi).await, ["old-pw"; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_names_its_tenant_and_the_command_that_finds_the_others() {
    let (mut cluster, pi) = start_own("rotate-tenants").await;
    let file = cluster.dir().join("pay.yaml");
    let create = format!("credential create lead --tenant=pay --role=admin --output={}", file.display());
    pi.line(&create, Exit::Success).await;
    let create = format!("secret create db {SERVER} --docker-username=bob --docker-password=old-pw -r {EU}");
    Pi::with_config(file).line(&create, Exit::Success).await;

    let advice = "cluster logins 127.0.0.1:1";
    for line in [ROTATE, "secret outdated db"] {
        assert_has(&pi.line(line, Exit::Success).await, &["only tenant acme was searched", advice]);
    }

    let rows = async |exit| {
        let printed = pi.line(advice, exit).await;
        let rows = printed.lines().filter(|line| line.ends_with('Z'));
        Vec::from_iter(rows.map(|row| Vec::from_iter(row.split_whitespace().take(3)).join(" ")))
    };
    assert_eq!(rows(Exit::Success).await, ["eu-west1 acme 1", "eu-west1 pay 1", "us-central1 acme 2"]);
    assert_has(&pi.line("cluster logins unused.test", Exit::Success).await, &["No tenant has a login"]);

    cluster.stop(Role::Region, EU, 1).await.unwrap();
    assert_eq!(rows(Exit::Partial).await, ["us-central1 acme 2"]);
}
