//! Pulls with a list of namespaces, and with a second provider for a shared namespace.

use std::os::unix::fs::symlink;

use pi_client::secrets::{CreateRequest, UpdateRequest};
use pi_client::{CallOptions, Client};
use pi_dev::bin_dir;
use pi_e2e::tokens::{Job, cluster_with, trail};
use pi_e2e::{EU, Exit, Pi, Registry, US, request, shared, tenant};
use pi_test_support::preload;
use serde_json::{Value, json};

use super::{Machine, USER, password, payload};

const HELPER: &str = "docker-credential-pi";

async fn store_in(client: &Client, namespace: &str, name: &str, payload: Vec<u8>) {
    let request = CreateRequest { namespace: namespace.to_owned(), ..request::create(name, payload) };
    client.create(request, CallOptions::default()).await.unwrap();
}

async fn password_for(machine: &Machine, server: &str) -> Value {
    serde_json::from_str::<Value>(&machine.ok(&[HELPER, "get"], server).await).unwrap()["Secret"].take()
}

/// Runs a line of `pi` on the machine.
async fn pi(machine: &Machine, line: &str) -> pi_e2e::CommandOutput {
    machine.run(&Vec::from_iter(["pi"].into_iter().chain(line.split(' '))), "").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_with_two_namespaces_takes_as_many_requests_as_with_one() {
    let right = password("shared");
    let registry = Registry::start(&[(USER, &right)]).await.unwrap();
    registry.push("base", "v1", 1_000).await.unwrap();
    let cluster = cluster_with("two-namespaces", &[]).await;
    let client = cluster.client("acme", US).await.unwrap();
    store_in(&client, "web", "regcred", payload(&[("web.test", "web")])).await;
    store_in(&client, "shared", "regcred", registry.payload(USER, &right)).await;

    let mut machine = Machine::with(&cluster, "acme", "pull,read").await;
    machine.trust(&registry);
    let written = pi(&machine, "integrate docker --write -n web,shared").await;
    written.reports("set PI_NAMESPACE=web,shared").succeeded();

    // The trail also has a record of each request that finds no login.
    let image = registry.reference("base", "v1");
    let requests = || trail(&cluster).matches("access_image").count();
    let mut counts = Vec::new();
    for list in ["shared", "web,shared"] {
        let before = requests();
        machine.env.push(("PI_NAMESPACE", list.to_owned()));
        machine.ok(&["skopeo", "copy", &format!("docker://{image}"), "dir:copied"], "").await;
        counts.push(requests() - before);
    }
    assert!(counts[0] > 0 && counts[0] == counts[1], "{counts:?}");

    let checked = pi(&machine, &format!("integrate docker --check {image} web.test")).await.succeeded();
    for found in ["us-central1, namespace shared: ", "accepts the login", "us-central1, namespace web: "] {
        assert!(checked.contains(found), "{checked}");
    }

    let provider = pi(&machine, "integrate kubelet").await.succeeded();
    for part in ["value: web,shared", "web.test", registry.address()] {
        assert!(provider.replace('"', "").contains(part), "{provider}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_several_namespaces_only_the_first_gets_logins_and_each_follows_its_rotations() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("first-namespace");
    let (us, eu) = (cluster.client(&tenant, US).await.unwrap(), cluster.client(&tenant, EU).await.unwrap());
    // The shared secret has the name of the user's login secret.
    for client in [&us, &eu] {
        store_in(client, "shared", "logins", payload(&[("r.test", "old")])).await;
    }

    let mut alice = Machine::in_regions(&cluster, &tenant, "read,write,access", &format!("{US},{EU}")).await;
    let clock = preload::slow_clock(alice.home.path(), &preload::PLUGINS).unwrap();
    alice.env.push(("LD_PRELOAD", clock.display().to_string()));
    alice.env.push(("PI_NAMESPACE", "web,shared".to_owned()));
    alice.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));
    let log_in = async |user, password| {
        let login = json!({"ServerURL": "r.test", "Username": user, "Secret": password});
        alice.ok(&[HELPER, "store"], &login.to_string()).await;
        pi(&alice, &format!("secret list -o name -r {US}")).await.succeeded()
    };

    assert_eq!(log_in(USER, "old").await, "", "the shared login is not copied");
    assert_eq!(alice.ok(&[HELPER, "list"], "").await, "{\"r.test\":\"bob\"}\n");
    assert_eq!(log_in("alice", "own").await, "secret/logins\n");
    assert_eq!(password_for(&alice, "r.test").await, "own");
    for _ in 0..2 {
        alice.ok(&[HELPER, "erase"], "r.test").await;
        assert_eq!(password_for(&alice, "r.test").await, "old");
    }

    // The first region misses a rotation, and a new login that would hide it in the second.
    let rotation = request::update("logins", payload(&[("r.test", "new")]));
    let rotation = UpdateRequest { namespace: "shared".to_owned(), is_rotation: true, ..rotation };
    eu.update(rotation, CallOptions::default()).await.unwrap();
    store_in(&eu, "web", "regcred", payload(&[("r.test", "web")])).await;
    assert_eq!(password_for(&alice, "r.test").await, "new");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_provider_for_a_shared_namespace_needs_a_narrow_key_and_is_checked() {
    // Nothing listens there, and no token is verified.
    let issuer = r#"{name="k8s", kind="kubernetes", url="https://127.0.0.1:1"}"#;
    let cluster = cluster_with("shared-provider", &[issuer.to_owned()]).await;
    let pods = Job::create(&cluster, "pods", "--role pull --issuer k8s --namespace-from-token").await;
    let pods = pods.file.to_str().unwrap();
    store_in(&cluster.client("acme", US).await.unwrap(), "shared", "base", payload(&[("base.test", "x")]))
        .await;

    let machine = Machine::with(&cluster, "acme", "pull").await;
    let operator = Pi::configured(cluster.dir());
    let print = async |name: &str, options: &str| {
        let file = machine.at(name).display().to_string();
        let create = format!("credential create {name} --tenant acme -r {US} --output {file} {options}");
        operator.line(&create, Exit::Success).await;
        pi(&machine, &format!("integrate kubelet --pods {pods} --shared {file} base.test web.test")).await
    };
    for (name, options, why) in [
        ("all", "--role pull", "must be limited to one namespace"),
        ("two", "--role pull --namespaces shared,web", "must be limited to one namespace"),
        ("writer", "--role pull,write --namespaces shared", "must have only the role"),
    ] {
        print(name, options).await.fails(Exit::Usage, why);
    }

    let printed = print("nodes", "--role pull --namespaces shared").await.succeeded();
    let key = machine.at("nodes").display().to_string();
    machine.write("provider.yaml", &printed.replace("/etc/pi/config", pods).replace("/etc/pi/shared", &key));
    let check = async |images: &str, code: Exit, expected: &str| {
        let checked =
            pi(&machine, &format!("integrate kubelet --check --file=provider.yaml --bin-dir=.{images}"))
                .await;
        assert!(checked.code == code && checked.out.contains(expected), "{checked:#?}");
    };

    let program = bin_dir().unwrap().join("pi-credential-provider");
    symlink(&program, machine.at("pi-credential-provider")).unwrap();
    check("", Exit::Error, "`ln -sf pi-credential-provider ./pi-credential-provider-shared`").await;
    symlink("pi-credential-provider", machine.at("pi-credential-provider-shared")).unwrap();
    check("", Exit::Success, "from secret base in us-central1, namespace shared").await;
    check(" web.test/app:v1", Exit::Success, "only a pod's own login can pull this").await;

    operator.ok(&["credential", "disable", "acme:nodes"]).await;
    check(" base.test", Exit::Error, "this credential is disabled").await;

    let printed = print("typo", "--role pull --namespaces shard").await.succeeded();
    let key = machine.at("typo").display().to_string();
    machine.write("provider.yaml", &printed.replace("/etc/pi/config", pods).replace("/etc/pi/shared", &key));
    check("", Exit::Error, "has no login for any of its matchImages").await;
}
