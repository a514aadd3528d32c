//! Pulls while parts of Pi, or all of it, are unavailable.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pi_client::secrets::UpdateRequest;
use pi_client::{CallOptions, Client};
use pi_dev::Role;
use pi_e2e::request::{self, provider_request, store};
use pi_e2e::{EU, Exit, Pi, Registry, TestCluster, US, canary, one_node, shared, tenant};
use pi_test_support::preload;
use rustix::process::Signal;
use serde_json::json;

use super::{Machine, NOT_FOUND, USER, password, payload, stand_ins};

/// Runs everything that needs no credential from Pi. Returns the standard error of a public pull.
async fn work_without_pi(machine: &Machine, public: &str, daemon: &str) -> String {
    let source = format!("docker://{public}/app");
    let pulled = machine.run(&["skopeo", "list-tags", "--tls-verify=false", &source], "").await;
    pulled.succeeded();

    let login = ["skopeo", "login", "--tls-verify=false", "-u", "u", "--password-stdin", public];
    for logout in [public, "--all"] {
        machine.ok(&login, "made-up").await;
        machine.ok(&["skopeo", "logout", logout], "").await;
    }
    machine.ok(&["podman", "--remote", "--url", daemon, "pull", &format!("{public}/app")], "").await;
    pulled.err
}

/// A setup that asks Pi about every registry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn public_pulls_login_and_logout_work_without_pi() {
    if pi_test_report::lacks(&["podman"]) {
        return;
    }
    let cluster = TestCluster::start("without-pi", one_node).await.unwrap();
    let tenant = tenant("public");
    store(&cluster.client(&tenant, US).await.unwrap(), "regcred", payload(&[("r.example.com", "x")])).await;

    let mut machine = Machine::with(&cluster, &tenant, "pull,read").await;
    let setup = Pi::configured(cluster.dir()).ok(&["integrate", "podman"]).await.out;
    machine.write(".config/containers/registries.conf.d/50-pi.conf", &setup);
    let public = stand_ins::public_registry().await;
    let daemon = stand_ins::daemon(&machine.at("podman.sock"), None);
    work_without_pi(&machine, &public, &daemon).await;

    let operator = Pi::configured(cluster.dir());
    operator.ok(&["credential", "disable", &machine.access_key()]).await;
    let cause = work_without_pi(&machine, &public, &daemon).await;
    assert!(cause.contains("this credential is disabled"), "{cause}");

    // The helper waits its full time only once.
    cluster.process(Role::Gateway, "", 1).signal(Signal::STOP).unwrap();
    let cause = work_without_pi(&machine, &public, &daemon).await;
    assert!((4..60).any(|seconds| cause.contains(&format!(" {seconds}."))), "{cause}");
    let cause = machine.fault(&["docker-credential-pi", "get"], &public).await;
    assert!(!cause.contains(" 4."), "{cause}");

    machine.env.clear();
    let cause = work_without_pi(&machine, &public, &daemon).await;
    assert!(cause.contains("not configured"), "{cause}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_later_region_is_not_asked_after_not_found_or_denied() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("fallback");
    store(&cluster.client(&tenant, EU).await.unwrap(), "regcred", payload(&[("r.example.com", "x")])).await;
    let machine = Machine::in_regions(&cluster, &tenant, "pull", &format!("{US},{EU}")).await;
    let get = ["docker-credential-pi", "get"];
    machine.ok(&["docker-credential-pi", "--region", &format!("{EU},{US}"), "get"], "r.example.com").await;

    let cause = machine.fault(&get, "r.example.com").await;
    assert!(cause.contains("no secret in region us-central1"), "{cause}");

    Pi::configured(cluster.dir()).ok(&["credential", "disable", &machine.access_key(), "-r", US]).await;
    let cause = machine.fault(&get, "r.example.com").await;
    assert!(cause.contains("this credential is disabled"), "{cause}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_valid_token_of_a_later_region_replaces_an_expired_one() {
    const REPLACED: &str = "Warning: the token for renewed.test in secret regcred has expired in region \
                            us-central1, so the login is from region eu-west1\n";
    let cluster = shared().await.unwrap();
    let tenant = tenant("expired-first");
    let token = |expiry: u64| {
        let claims = URL_SAFE_NO_PAD.encode(json!({ "exp": expiry }).to_string());
        format!("{}.{claims}.x", canary::PASSWORD)
    };
    let (expired, also_expired, valid) = (token(1_600_000_000), token(1_700_000_000), token(9_000_000_000));
    let in_us = ["renewed.test", "expired.test", "password.test", "absent.test"].map(|it| (it, &*expired));
    let in_eu = [("renewed.test", &*valid), ("expired.test", &*also_expired), ("password.test", "undated")];
    store(&cluster.client(&tenant, US).await.unwrap(), "regcred", payload(&in_us)).await;
    store(&cluster.client(&tenant, EU).await.unwrap(), "regcred", payload(&in_eu)).await;

    // With a slow clock, a busy machine does not miss the one second for the later regions.
    let mut machine = Machine::in_regions(&cluster, &tenant, "pull", &format!("{US},{EU}")).await;
    let clock = preload::slow_clock(machine.home.path(), &preload::PLUGINS).unwrap();
    machine.env.push(("LD_PRELOAD", clock.display().to_string()));
    let get = async |registry| machine.run(&["docker-credential-pi", "get"], registry).await;

    let provided = machine.run(&["pi-credential-provider"], &provider_request("renewed.test/app")).await;
    for ran in [get("renewed.test").await, provided] {
        assert!(ran.out.contains(&valid) && ran.err == REPLACED, "{ran:#?}");
    }

    machine.ok(&["pi", "integrate", "docker", "--write", "renewed.test"], "").await;
    let check = machine.run(&["pi", "integrate", "docker", "--check"], "").await;
    assert!(check.code == Exit::Error && check.out.contains("the password expired"), "{check:#?}");

    for registry in ["expired.test", "password.test", "absent.test"] {
        let kept = get(registry).await;
        assert!(kept.out.contains(&expired) && kept.err.contains("has expired"), "{kept:#?}");
    }
    Pi::configured(cluster.dir()).ok(&["credential", "disable", &machine.access_key(), "-r", EU]).await;
    assert!(get("renewed.test").await.out.contains(&expired));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pulls_follow_a_later_regions_rotation_and_no_other_difference() {
    const MISSED: &str = "Warning: the login for r.test in secret regcred has missed a rotation in region \
                          us-central1, so the login is from region eu-west1\n";
    let cluster = shared().await.unwrap();
    let tenant = tenant("rotated-later");
    let (us, eu) = (cluster.client(&tenant, US).await.unwrap(), cluster.client(&tenant, EU).await.unwrap());
    let change = async |client: &Client, password, is_rotation| {
        let update = request::update("regcred", payload(&[("r.test", password)]));
        let update = UpdateRequest { is_rotation, allow_replaced: true, ..update };
        client.update(update, CallOptions::default()).await.unwrap();
    };
    for client in [&us, &eu] {
        store(client, "regcred", payload(&[("r.test", "first")])).await;
    }

    let mut machine =
        Machine::in_regions(&cluster, &tenant, "pull,access,write", &format!("{US},{EU}")).await;
    let clock = preload::slow_clock(machine.home.path(), &preload::PLUGINS).unwrap();
    machine.env.extend([("LD_PRELOAD", clock.display().to_string()), ("PI_LOGIN_SECRET", "own".to_owned())]);
    let get = async || machine.run(&["docker-credential-pi", "get"], "r.test").await;

    change(&eu, "second", true).await;
    let provided = machine.run(&["pi-credential-provider"], &provider_request("r.test/app")).await;
    for ran in [get().await, provided] {
        assert!(ran.out.contains("second") && ran.err == MISSED, "{ran:#?}");
    }

    // A bare `docker login` stores back what it got, and that must not become a personal copy.
    let stored = machine.run(&["docker-credential-pi", "store"], &get().await.out).await;
    stored.reports("secret regcred already has this login").succeeded();

    // The first region gets the rotation, and then undoes it.
    change(&us, "second", true).await;
    change(&us, "first", false).await;
    assert!(get().await.out.contains("first"));

    change(&us, "second", false).await;
    change(&eu, "own-account", false).await;
    let kept = get().await;
    assert!(kept.out.contains("second") && kept.err.is_empty(), "{kept:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_fault_of_the_first_region_leads_to_the_second_regions_password() {
    let mut cluster =
        TestCluster::start("paused", |spec| (spec.nodes, spec.gateways) = (3, 1)).await.unwrap();
    let tenant = tenant("paused");
    for (region, password) in [(US, "new"), (EU, "old")] {
        let client = cluster.client(&tenant, region).await.unwrap();
        store(&client, "regcred", payload(&[("r.example.com", password)])).await;
    }
    let mut machine = Machine::in_regions(&cluster, &tenant, "pull", &format!("{US},{EU}")).await;
    machine.env.push(("PI_CLUSTER_NAME", "pi-dev".to_owned()));
    // The provider has no hints, which would shorten its wait after a failure.
    let pull =
        async || machine.run(&["pi-credential-provider"], &provider_request("r.example.com/app")).await;

    // A pull may fail on a busy machine, but it must not return the older password.
    let gateway = cluster.process(Role::Gateway, "", 1).clone();
    let mut served = 0;
    for _ in 0..4 {
        gateway.signal(Signal::STOP).unwrap();
        let resume = async {
            tokio::time::sleep(Duration::from_millis(2_600)).await;
            gateway.signal(Signal::CONT).unwrap();
        };
        let (pulls, ()) = tokio::join!(futures::future::join_all((0..4).map(|_| pull())), resume);
        assert!(!pulls.iter().any(|ran| ran.out.contains(r#""old""#)), "{pulls:#?}");
        served += pulls.iter().filter(|ran| ran.out.contains(r#""new""#)).count();
    }
    assert!(served > 0);

    // First the majority is frozen, then all nodes are, and then all are dead.
    let falls_over = async |fault: &str| {
        let started = Instant::now();
        let ran = pull().await;
        assert!(ran.out.contains(r#""old""#) && ran.err.contains("us-central1 is unavailable"), "{ran:#?}");
        println!("{fault}: served after {:.1?}", started.elapsed());
    };
    let leader = cluster.await_leader(US).await.unwrap();
    for node in [leader, leader % 3 + 1] {
        cluster.process(Role::Region, US, node).signal(Signal::STOP).unwrap();
    }
    falls_over("no majority").await;
    falls_over("still no majority").await;
    cluster.process(Role::Region, US, (leader + 1) % 3 + 1).signal(Signal::STOP).unwrap();
    falls_over("frozen").await;
    for node in cluster.nodes(US) {
        cluster.kill(Role::Region, US, node).await.unwrap();
    }
    falls_over("dead").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_pull_fails_while_a_gateway_a_leader_and_a_region_fail() {
    let secret = password("always");
    let registry = Registry::start(&[(USER, &secret)]).await.unwrap();
    registry.push("team/app", "v1", 1_000).await.unwrap();
    let mut cluster = TestCluster::start("always", |spec| spec.gateways = 2).await.unwrap();
    let tenant = tenant("always");
    for region in [US, EU] {
        store(&cluster.client(&tenant, region).await.unwrap(), "regcred", registry.payload(USER, &secret))
            .await;
    }
    let admin = cluster.client_through(cluster.gateways()[1..].to_vec(), &tenant, US).await.unwrap();

    let regions = format!("{US},{EU}");
    let machine = Machine::in_regions(&cluster, &tenant, "pull", &regions).await;
    machine.ok(&["pi", "integrate", "podman", "--write", registry.address()], "").await;
    machine.trust(&registry);

    let source = format!("docker://{}", registry.reference("team/app", "v1"));
    let (pulls, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let pull_continuously = async {
        loop {
            let pulled = machine.run(&["skopeo", "copy", &source, "dir:copied"], "").await;
            assert_eq!(pulled.code, Exit::Success, "pull {}: {pulled:#?}", pulls.load(Ordering::Relaxed));
            pulls.fetch_add(1, Ordering::Relaxed);
            if is_over.load(Ordering::Relaxed) {
                return pulled.err;
            }
        }
    };
    // The first of these pulls may have begun before the fault.
    let three_more_pulls = async || {
        let wanted = pulls.load(Ordering::Relaxed) + 3;
        while pulls.load(Ordering::Relaxed) < wanted {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let inject_faults = async {
        three_more_pulls().await;
        cluster.process(Role::Gateway, "", 1).signal(Signal::STOP).unwrap();
        three_more_pulls().await;

        let leader = cluster.await_leader(US).await.unwrap();
        cluster.kill(Role::Region, US, leader).await.unwrap();
        three_more_pulls().await;

        store(&admin, "another", registry.payload("eve", "refused")).await;
        three_more_pulls().await;

        for node in cluster.nodes(US).into_iter().filter(|it| *it != leader) {
            cluster.stop(Role::Region, US, node).await.unwrap();
        }
        three_more_pulls().await;
        is_over.store(true, Ordering::Relaxed);
    };

    let (last_stderr, ()) = tokio::join!(pull_continuously, inject_faults);
    assert!(
        last_stderr.contains("us-central1 is unavailable, so the login is from region eu-west1"),
        "{last_stderr}"
    );
    assert!(canary::PASSWORDS.in_dir(machine.home.path()).unwrap().leaks.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_lookup_passes_over_an_unknown_region() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("removed");
    store(&cluster.client(&tenant, US).await.unwrap(), "regcred", payload(&[("r.example.com", "x")])).await;
    let mut machine = Machine::in_regions(&cluster, &tenant, "admin", &format!("{US},{EU}")).await;
    let get = ["docker-credential-pi", "get"];

    machine.env.retain(|(name, _)| *name != "PI_REGION");
    let cause = machine.fault(&get, "r.example.com").await;
    assert!(cause.contains("Set PI_REGION") && !cause.contains(" -"), "{cause}");

    machine.env.push(("PI_REGION", "gone,lost".to_owned()));
    assert_eq!(machine.run(&get, "r.example.com").await.out, NOT_FOUND);
    assert!(!machine.at("docker-credential-pi").exists(), "a hint of an outage was written");

    machine.env.extend([("PI_REGION", format!("gone,{US}")), ("PI_LOGIN_SECRET", "mine".to_owned())]);
    for verb in ["get", "list"] {
        let ran = machine.run(&["docker-credential-pi", verb], "r.example.com").await;
        assert!(ran.out.contains(USER) && ran.err.contains("gone: it is removed or misspelt"), "{ran:?}");
    }
    assert_eq!(machine.ask_provider(&[], "r.example.com/app").await.auth.unwrap().len(), 1);

    let login = r#"{"ServerURL":"r.example.com","Username":"me","Secret":"personal"}"#;
    assert!(machine.fault(&["docker-credential-pi", "store"], login).await.contains("unknown region"));

    machine.ok(&["pi", "integrate", "docker", "--write", "r.example.com"], "").await;
    let check = machine.run(&["pi", "integrate", "docker", "--check"], "").await;
    assert!(check.code == Exit::Error && check.out.contains("the gateway has no region gone"), "{check:?}");
}
