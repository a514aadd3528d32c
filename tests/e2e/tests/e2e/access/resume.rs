//! `pi credential create --resume` with files that are outdated or edited.

use std::fs;

use pi_dev::Role;
use pi_e2e::command::assert_has;
use pi_e2e::{EU, Exit, Pi, TestCluster, US};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registering_a_key_again_never_widens_it() {
    let mut cluster = TestCluster::start("resume", |spec| spec.nodes = 1).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();

    let create = async |name: &str, options: &str| {
        let output = format!("--output={}", path(name));
        let words = ["credential", "create", name, &output, "-r", US];
        pi.ok(&Vec::from_iter(words.into_iter().chain(options.split(' ')))).await;
        fs::read_to_string(path(name)).unwrap()
    };
    let plain = create("plain", "--tenant=zeta --role=access").await;
    let scoped =
        create("scoped", "--tenant=zeta --role=pull --namespaces=ns-a --expires=2999-01-01T00:00:00Z").await;
    let kubelet = create("machine", "--kubelet=m1").await;
    let unused = create("unused", "--tenant=zeta --role=pull --offline").await;

    let resume = async |text: &str, code| {
        fs::write(path("plain"), text).unwrap();
        pi.ends(&["credential", "create", "--resume", &path("plain"), "-r", EU], code).await.err
    };
    let with_unused = |field| {
        let [own, other] =
            [&plain, &unused].map(|text| text.lines().find(|it| it.starts_with(field)).unwrap());
        plain.replace(own, other)
    };
    let list = ["credential", "list", "-o=name", "-r", EU];
    let before = pi.ok(&list).await.out;

    for (edited, difference) in [
        (plain.replace("tenant: zeta", "tenant: acme"), "another tenant"),
        (plain.replace("roles: access", "roles: admin"), "more roles"),
        (plain.replace("tenant: zeta\nroles: access", "operator: true"), "other rights"),
        (plain.replace("principal: plain", "principal: alice"), "another name"),
        (with_unused("access-key"), "another access key"),
        (with_unused("secret-key"), "another secret key"),
        (scoped.replace("- ns-a", "- ns-b"), "more namespaces"),
        (scoped.replace("2999-01-01", "3000-01-01"), "a later expiry"),
        (kubelet.replace(US, EU), "other rights"),
    ] {
        assert_has(&resume(&edited, Exit::Error).await, &["the file grants", difference, US]);
    }

    pi.line("credential disable zeta:plain", Exit::Success).await;
    assert_has(&resume(&plain, Exit::Error).await, &["is disabled in us-central1"]);
    pi.line("credential enable zeta:plain", Exit::Success).await;
    pi.line("credential set-roles zeta:plain --role pull,read", Exit::Success).await;
    assert_has(&resume(&plain, Exit::Error).await, &["more roles", "roles read,pull"]);
    assert_eq!(pi.ok(&list).await.out, before);

    let narrower = plain.replace("roles: access", "roles: pull");
    assert_has(&resume(&narrower, Exit::Success).await, &["(plain) in eu-west1: tenant zeta, roles pull,"]);
    pi.line("credential disable zeta:plain", Exit::Success).await;
    let again = pi.ok(&["credential", "create", "--resume", &path("plain"), "-r", EU]).await;
    assert_has(&again.err, &["is disabled in eu-west1"]);
    assert_has(&again.out, &["stays disabled"]);

    cluster.kill(Role::Region, US, 1).await.unwrap();
    assert_has(
        &resume(&scoped, Exit::Success).await,
        &["namespaces ns-a", "could not ask us-central1", "found no record"],
    );
}
