//! The failure of one region must not affect another.

use std::fs::{self, DirEntry};
use std::io;

use futures::future::join_all;
use pi_client::{CallOptions, Client, reason, secrets};
use pi_dev::{Process, Role, Spec};
use pi_e2e::{EU, Exit, PATIENCE, Pi, TestCluster, US, channel, eventually, payload, request, tenant};
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use rustix::process::Signal;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// Creates, reads and deletes secrets, all of which must succeed.
async fn use_secrets(client: &Client) {
    for number in 0..10 {
        let name = format!("s-{number}");
        client.create(request::create(&name, payload("x")), CallOptions::default()).await.unwrap();
        client.access(request::access(&name), CallOptions::default()).await.unwrap();
        client.delete(request::delete(&name), CallOptions::default()).await.unwrap();
    }
}

/// Sends one list request without retries.
async fn attempt(gateway: &Channel, region: &str) -> Result<(), Status> {
    let mut client = SecretsClient::new(gateway.clone());
    let mut request = Request::new(secrets::ListRequest { region: region.to_owned(), ..Default::default() });
    request.metadata_mut().insert("authorization", "Bearer insecure:acme".parse().unwrap());
    client.list(request).await.map(drop)
}

/// Calls [`US`], which is down, twice. Returns the reason of the second refusal.
async fn refusal(gateway: &Channel) -> String {
    let mut reason = None;
    for _ in 0..2 {
        let answer = tokio::time::timeout(PATIENCE, attempt(gateway, US)).await;
        let answer = answer.expect("the gateway does not wait for the deadline");
        let details = pi_proto::status::decode(&answer.expect_err("the region is down"));
        assert_eq!(details.code, Code::Unavailable, "{details:?}");
        assert!(details.retry_after.is_some(), "{details:?}");
        reason = details.reason;
    }
    reason.expect("every error of ours has a reason")
}

/// Waits until a process has exited, or all its threads are stopped. A signal takes effect only
/// when a thread next runs.
async fn await_halt(process: &Process) {
    let threads = format!("/proc/{}/task", process.pid.unwrap());
    let is_stopped = |thread: io::Result<DirEntry>| {
        thread.and_then(|it| fs::read_to_string(it.path().join("stat"))).is_ok_and(|it| it.contains(") T "))
    };
    let has_halted = || async {
        let is_paused = fs::read_dir(&threads).is_ok_and(|mut all| all.all(is_stopped));
        (is_paused || !process.alive()).then_some(())
    };
    eventually("the signal takes effect", has_halted).await.unwrap();
}

/// Sends the signal `down` to one region's node and checks both regions. The gateway's test
/// `a_region_is_served_without_any_wait_while_others_are_dead_or_hang` bounds the latency.
async fn the_other_region_is_unaffected(name: &str, down: Signal) {
    let with_long_deadlines = |spec: &mut Spec| {
        spec.nodes = 1;
        for key in ["limits.deadline_default_ms", "limits.deadline_max_ms"] {
            spec.gateway_settings.push((key.to_owned(), "600000".to_owned()));
        }
    };
    let cluster = TestCluster::start(name, with_long_deadlines).await.unwrap();
    let client = cluster.client(&tenant("other"), EU).await.unwrap();
    let gateway = channel(&cluster, &cluster.gateways()[0]).await.unwrap();
    let node = cluster.process(Role::Region, US, 1);

    // The other region serves while requests wait for this one, and after the gateway has given up.
    node.signal(down).unwrap();
    await_halt(node).await;
    let (reasons, ()) = tokio::join!(join_all((0..16).map(|_| refusal(&gateway))), use_secrets(&client));
    use_secrets(&client).await;

    // A read never has an unknown outcome, even if it was sent to a hanging node.
    let certain = [reason::REGION_UNAVAILABLE, reason::NO_LEADER];
    assert!(reasons.iter().all(|reason| certain.contains(&reason.as_str())), "{reasons:?}");

    if down == Signal::STOP {
        node.signal(Signal::CONT).unwrap();
        let serves = || async { attempt(&gateway, US).await.ok() };
        eventually("the region serves again after SIGCONT", serves).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_region_fails_fast_and_does_not_affect_the_other() {
    the_other_region_is_unaffected("killed", Signal::KILL).await;
}

/// Unlike killed nodes, paused ones keep their connections open and never respond.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hanging_region_fails_fast_and_does_not_affect_the_other() {
    the_other_region_is_unaffected("hanging", Signal::STOP).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pi_exits_with_3_if_one_region_is_down_and_with_1_if_all_are() {
    let mut cluster = TestCluster::start("partial", |spec| spec.nodes = 1).await.unwrap();
    let pi = Pi::of(&cluster, &tenant("partial")).await.unwrap();
    let both = format!("--region={US},{EU}");
    let credential = ["--docker-username=bob", "--docker-password=pw", "--request-timeout=10s"];
    let create = |name: &'static str, region: &str| {
        let mut args = vec!["secret", "create", name];
        args.extend(credential);
        args.into_iter().map(str::to_owned).chain([region.to_owned()]).collect::<Vec<_>>()
    };
    let ends = async |args: Vec<String>, code: Exit| {
        pi.ends(&args.iter().map(String::as_str).collect::<Vec<_>>(), code).await
    };
    for (name, regions) in [("one", both.as_str()), ("everywhere", "--all-regions")] {
        let out = ends(create(name, regions), Exit::Success).await.out;
        let mut lines: Vec<&str> = out.lines().collect();
        lines.sort_unstable();
        assert_eq!(lines, [EU, US].map(|region| format!("{region}: secret/{name} created")));
    }
    let regions = pi.ok(&["region", "list"]).await.out;
    assert!(regions.contains(US) && regions.contains(EU), "{regions}");

    cluster.kill(Role::Region, US, 1).await.unwrap();
    let ran = ends(create("two", &both), Exit::Partial).await;
    assert_eq!(ran.out, format!("{EU}: secret/two created\n"), "{ran:?}");
    assert!(ran.err.contains(&format!("error: {US}: ")), "{ran:?}");
    let ran = pi.ends(&["secret", "list", "--all-regions", "--request-timeout=10s"], Exit::Partial).await;
    assert!(ran.out.contains("two") && ran.err.contains(US), "{ran:?}");

    cluster.kill(Role::Region, EU, 1).await.unwrap();
    let ran = ends(create("three", &both), Exit::Error).await;
    assert!(ran.out.is_empty() && ran.err.contains(US) && ran.err.contains(EU), "{ran:?}");
}
