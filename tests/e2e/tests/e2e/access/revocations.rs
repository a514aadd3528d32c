//! A region that returns from an outage gets the revocations that it has missed.

use pi_dev::Role;
use pi_e2e::command::assert_has;
use pi_e2e::{EU, Exit, Pi, TestCluster, US};

/// Two regions of one node, and their operator.
async fn start(name: &str) -> (TestCluster, Pi) {
    let cluster = TestCluster::start(name, |spec| spec.nodes = 1).await.unwrap();
    let operator = Pi::configured(cluster.dir()).patient();
    (cluster, operator)
}

/// Creates a credential with these options. Returns its holder's `pi` and its access key.
async fn create(cluster: &TestCluster, operator: &Pi, name: &str, options: &str) -> (Pi, String) {
    let file = cluster.dir().join(format!("{name}.yaml"));
    operator.line(&format!("credential create {name} {options} -o {}", file.display()), Exit::Success).await;

    let text = std::fs::read_to_string(&file).unwrap();
    let key = text.lines().find_map(|line| line.strip_prefix("access-key: ")).unwrap().to_owned();
    (Pi::with_config(file).patient(), key)
}

/// Starts the node of [`US`] and a new gateway, which knows nothing of the outage.
async fn bring_back(cluster: &mut TestCluster, witness: &Pi) {
    cluster.kill(Role::Gateway, "", 1).await.unwrap();
    cluster.start(Role::Region, US, 1).unwrap();
    cluster.start(Role::Gateway, "", 1).unwrap();
    witness.eventually_ok(&["auth", "whoami", "--all-regions"]).await;
}

async fn assert_disabled(holder: &Pi) {
    assert_has(&holder.line(&format!("auth whoami -r {US}"), Exit::Error).await, &["credential is disabled"]);
}

#[tokio::test]
async fn a_returned_region_refuses_the_keys_that_were_revoked_without_r_and_no_others() {
    let (mut cluster, operator) = start("missed-revocations").await;
    let pull = "--tenant acme --role pull";
    let (disabled, _) = create(&cluster, &operator, "disabled", pull).await;
    let (deleted, deleted_key) = create(&cluster, &operator, "deleted", pull).await;
    let (local, _) = create(&cluster, &operator, "local", pull).await;
    let (paused, _) = create(&cluster, &operator, "paused", pull).await;
    cluster.kill(Role::Region, US, 1).await.unwrap();

    let impatient = Pi::configured(cluster.dir());
    let printed = impatient.line("credential disable acme:disabled acme:paused", Exit::Partial).await;
    assert_has(&printed, &["a region that is down disables acme:disabled, acme:paused when it returns"]);
    let printed = impatient.line(&format!("credential delete {deleted_key}"), Exit::Partial).await;
    assert_has(&printed, &["only disables", &format!("disables {deleted_key} when it returns")]);
    let printed = impatient.line(&format!("credential disable acme:local -r {EU}"), Exit::Success).await;
    assert_has(&printed, &["`pi credential disable` without -r"]);
    operator.line(&format!("credential enable acme:paused -r {EU}"), Exit::Success).await;

    bring_back(&mut cluster, &operator).await;
    assert_disabled(&disabled).await;
    assert_disabled(&deleted).await;
    for holder in [local, paused] {
        holder.ok(&["auth", "whoami", "-r", US]).await;
    }
    operator.eventually_ok(&["cluster", "status", "--ignore-warnings"]).await;
}

#[tokio::test]
async fn the_status_names_a_revocation_whose_author_the_region_lacks_until_it_is_copied() {
    let (mut cluster, operator) = start("outstanding-revocation").await;
    let (leaked, key) = create(&cluster, &operator, "leaked", "--tenant acme --role pull").await;
    cluster.kill(Role::Region, US, 1).await.unwrap();

    let (_, author) =
        create(&cluster, &operator, "new", &format!("--tenant acme --role manage -r {EU}")).await;
    let manager = Pi::with_config(cluster.dir().join("new.yaml"));
    manager.line("credential disable acme:leaked", Exit::Partial).await;
    bring_back(&mut cluster, &operator).await;

    let status = operator.line(&format!("cluster status -r {US}"), Exit::Alarmed).await;
    assert_has(&status, &["REVOCATION_OUTSTANDING", &format!("{key} (acme:leaked)"), &author]);
    leaked.ok(&["auth", "whoami", "-r", US]).await;

    // The tenant's copy would give the leaked key the new passwords.
    let copy = format!("secret copy -A --from {EU} -r {US} --yes");
    assert_has(&operator.line(&copy, Exit::Error).await, &["still accepts a revoked key"]);
    operator.line(&format!("{copy} --force"), Exit::Success).await;

    operator.line(&format!("credential copy acme:new --from {EU} -r {US}"), Exit::Success).await;
    operator.eventually_ok(&["cluster", "status", "--ignore-warnings"]).await;
    assert_disabled(&leaked).await;
    operator.line(&copy, Exit::Success).await;
}

#[tokio::test]
async fn a_caller_whose_own_revocation_has_overtaken_its_request_succeeds() {
    let (cluster, operator) = start("own-revocation").await;
    let (manager, key) = create(&cluster, &operator, "manager", "--tenant acme --role manage").await;

    // The region answers as it does after a gateway has carried the revocation there.
    operator.line(&format!("credential disable {key} -r {US}"), Exit::Success).await;
    let printed = manager.line(&format!("credential disable {key}"), Exit::Success).await;
    assert_has(
        &printed,
        &[&format!("{US}: credential/{key} disabled"), &format!("{EU}: credential/{key} disabled")],
    );
}
