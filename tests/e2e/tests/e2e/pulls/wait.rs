//! `pi wait` with real regions, a kubelet and a registry.

use pi_dev::Role;
use pi_e2e::kubelet::Fixture;
use pi_e2e::{EU, Exit, Pi, US, assert_has, shared, tenant};

const PULLED: &str = "--for=condition=ImagesPulled";

/// The command line that creates a pod with the secret `regcred`.
fn run(fixture: &Fixture, name: &str) -> String {
    let image = fixture.registry.reference("team/app", "v1");
    format!("run {name} --image={image} --image-pull-secrets=regcred --image-pull-policy=Always")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_succeeds_only_after_a_pull_and_otherwise_gives_the_cause() {
    let fixture = Fixture::start("awaited").await;
    fixture.registry.push("team/app", "v1", 1_000).await.unwrap();
    let pi = &fixture.pi;
    let wait = async |words: &str, code| pi.line(&format!("wait {PULLED} {words}"), code).await;
    let update =
        format!("secret update regcred --docker-server={} --docker-password", fixture.registry.address());

    assert_has(&wait("pod/first --timeout=-1s", Exit::Error).await, &["not found"]);
    assert_has(&wait("pods --all --timeout=-1s", Exit::Error).await, &["no matching resources found"]);
    let note = pi.line(&run(&fixture, "first"), Exit::Success).await;
    assert_has(
        &wait("pod first --fail-fast --timeout=2m", Exit::Error).await,
        &["the pull failed", "SecretNotFound"],
    );

    fixture.create_secret("regcred", fixture.payload(&fixture.password)).await;
    assert_has(&wait("pod/first --timeout=2m", Exit::Success).await, &["pod/first condition met\n"]);
    let suggested = note.split('`').find_map(|text| text.strip_prefix("pi ")).unwrap();
    pi.line(suggested, Exit::Success).await;
    wait("pods -l run=first --for condition=podscheduled=true --timeout=0", Exit::Success).await;
    wait("pod/first --for=condition=PullSecretsReady=False --timeout=0", Exit::Error).await;

    // The machine has the image, which must not hide the wrong password.
    pi.line(&format!("{update}=wrong"), Exit::Success).await;
    pi.line(&run(&fixture, "second"), Exit::Success).await;
    assert_has(&wait("pod/second --fail-fast --timeout=2m", Exit::Error).await, &["401 Unauthorized"]);
    assert_has(
        &wait("pods --all --timeout=0", Exit::Error).await,
        &[
            "pod/first condition met",
            "timed out waiting for the condition on pods/second",
            "401 Unauthorized",
        ],
    );
    pi.line("wait pod/second --for=jsonpath={.status.containerStatuses[0].imageID} --timeout=0", Exit::Error)
        .await;

    pi.line(&format!("{update}={} --force", fixture.password), Exit::Success).await;
    wait("pod/second --timeout=2m", Exit::Success).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_continues_while_the_region_has_no_leader() {
    let mut fixture = Fixture::start_with("leaderless", |spec| spec.nodes = 3).await;
    fixture.registry.push("team/app", "v1", 1_000).await.unwrap();
    fixture.pi.line(&run(&fixture, "app"), Exit::Success).await;

    let leader = fixture.cluster.await_leader(US).await.unwrap();
    let follower = leader % 3 + 1;
    for node in [leader, follower] {
        fixture.cluster.kill(Role::Region, US, node).await.unwrap();
    }

    let pi = fixture.pi.command(&["wait", "pod/app", PULLED, "--timeout=5m"]).unwrap();
    let patient = tokio::spawn(pi_e2e::command::output_of(pi));
    // This outlasts the first request of the other wait.
    let impatient = fixture.pi.line(&format!("wait pod/app {PULLED} --timeout=6s"), Exit::Error).await;
    assert_has(&impatient, &["timed out waiting for the condition on pods/app", US]);

    fixture.cluster.start(Role::Region, US, follower).unwrap();
    fixture.cluster.await_leader(US).await.unwrap();
    fixture.create_secret("regcred", fixture.payload(&fixture.password)).await;
    assert_eq!(patient.await.unwrap().unwrap().succeeded(), "pod/app condition met\n");
}

#[tokio::test]
async fn a_wait_that_succeeds_in_only_some_regions_exits_with_3() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("awaited")).await.unwrap();
    pi.line(&format!("run app --image=127.0.0.1:1/app --node-selector=pool=none -r {US}"), Exit::Success)
        .await;

    let printed = pi.line("wait pod/app --for=create --timeout=0 --all-regions", Exit::Partial).await;
    assert_has(&printed, &[&format!("{US}: pod/app condition met"), &format!("{EU}: timed out")]);
}
