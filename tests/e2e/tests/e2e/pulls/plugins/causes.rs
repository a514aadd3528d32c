//! `pi integrate --check` names the true cause when a registry does not serve an image.

use std::process::Stdio;

use pi_e2e::request::store;
use pi_e2e::{Exit, TestCluster, US, assert_has, eventually, shared, tenant};
use pi_test_support::certificates::{Authority, Identity};
use pi_test_support::http::{Answer, Request, Server};
use tokio::io::{AsyncWriteExt as _, sink};

use super::{Machine, NOT_TESTED, payload};

/// The advice to store another login.
const STORE_ANOTHER: &str = "pi secret update";

/// A machine whose Podman gets a login for `registry` from Pi, and trusts the certificate `ca`.
async fn machine_for(cluster: &TestCluster, registry: &str, ca: &str) -> Machine {
    let tenant = tenant("causes");
    store(&cluster.client(&tenant, US).await.unwrap(), "regcred", payload(&[(registry, "hunter2")])).await;
    let machine = Machine::with(cluster, &tenant, "pull").await;
    machine.write(".config/containers/auth.json", &format!(r#"{{"credHelpers": {{"{registry}": "pi"}}}}"#));
    machine.write(&certs(registry, "ca.crt"), ca);
    machine
}

fn certs(registry: &str, file: &str) -> String {
    format!(".config/containers/certs.d/{registry}/{file}")
}

async fn check(machine: &Machine, image: &str, code: Exit) -> String {
    let checked = machine.run(&["pi", "integrate", "podman", "--check", image], "").await;
    assert_eq!(checked.code, code, "{checked:#?}");
    checked.out
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_names_the_cause_of_a_refused_image() {
    let cluster = shared().await.unwrap();
    // As behind a firewall that drops packets, no handshake with this port gets an answer.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = listener.local_addr().unwrap();
    let realm = format!("Bearer realm=\"https://{silent}/token\"");

    // The repository's name selects the answer.
    let answer = move |_: &str, request: &Request| {
        let has_login = !request.header("authorization").is_empty();
        match request.path.split('/').nth(2).unwrap() {
            "" => Answer::status(200),
            "page" => Answer::body("<html></html>").with("content-type", "text/html"),
            "firewall" => Answer::status(403),
            "blocked" => Answer::status(401).with("www-authenticate", realm.as_str()),
            "ecr" if has_login => Answer::status(400),
            _ if has_login => Answer::status(403),
            _ => Answer::status(401).with("www-authenticate", "Basic realm=r"),
        }
    };
    let identity = Identity::new("127.0.0.1", false);
    let with_tls = Server::start_with(Some(&identity), answer.clone()).await;

    for registry in [with_tls.address, Server::start(answer).await.address] {
        let machine = machine_for(&cluster, &registry, &identity.pem()).await;
        for (image, cause, is_the_login) in [
            ("page:1", "answers with a web page", false),
            ("firewall:1", "the login was not sent", false),
            ("blocked:1", &format!("(that server is {silent})"), false),
            ("ecr:1", "the registry returned 400", false),
            ("app:1", "a token's scopes", true),
            ("app", "To test a pull, name a tag", true),
        ] {
            let printed = check(&machine, &format!("{registry}/{image}"), Exit::Error).await;
            assert_has(&printed, &[cause]);
            assert_eq!(printed.contains(STORE_ANOTHER), is_the_login, "{printed}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_does_not_blame_an_accepted_login_for_a_400() {
    let cluster = shared().await.unwrap();
    let registry = Server::start(|_, request| match (request.method.as_str(), request.path.as_str()) {
        _ if request.header("authorization").is_empty() => {
            Answer::status(401).with("www-authenticate", "Basic realm=r")
        }
        ("GET", "/v2/" | "/v2/app/manifests/1") => Answer::body("{}"),
        _ => Answer::status(400),
    });
    let registry = registry.await.address;
    let machine = machine_for(&cluster, &registry, &Identity::new("127.0.0.1", false).pem()).await;

    for (image, code, expected) in [
        ("app:1", Exit::Success, "the registry accepts the login"),
        ("app", Exit::Success, "To test a pull, name a tag"),
        ("app:2", Exit::Error, "the registry returned 400"),
    ] {
        let printed = check(&machine, &format!("{registry}/{image}"), code).await;
        assert!(printed.contains(expected) && !printed.contains(STORE_ANOTHER), "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_blames_a_login_to_which_the_root_answers_400() {
    let cluster = shared().await.unwrap();
    let like_ecr = Server::start(|_, request| match request.header("authorization") {
        "" => Answer::status(401).with("www-authenticate", "Basic realm=r"),
        _ => Answer::status(400),
    });
    let registry = like_ecr.await.address;
    let machine = machine_for(&cluster, &registry, &Identity::new("127.0.0.1", false).pem()).await;

    let printed = check(&machine, &format!("{registry}/app:1"), Exit::Error).await;
    assert_has(&printed, &["its own AWS region", STORE_ANOTHER]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_of_a_public_image_offers_the_login_only_after_a_challenge() {
    let cluster = shared().await.unwrap();
    let identity = Identity::new("127.0.0.1", false);

    for (has_challenge, code, expected) in
        [(false, Exit::Success, "the image is public"), (true, Exit::Error, "the registry rejects the login")]
    {
        let mirror =
            Server::start_with(Some(&identity), move |_, request| match request.header("authorization") {
                "" if has_challenge => Answer::body("{}").with("www-authenticate", "Basic realm=r"),
                "" => Answer::body("{}"),
                _ => Answer::status(401).with("www-authenticate", "Basic realm=r"),
            });
        let mirror = mirror.await;
        let machine = machine_for(&cluster, &mirror.address, &identity.pem()).await;

        assert_has(&check(&machine, &format!("{}/public:1", mirror.address), code).await, &[expected]);
        let got_login = mirror.requests().iter().any(|request| !request.header("authorization").is_empty());
        assert_eq!(got_login, has_challenge);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_certificate_does_not_excuse_a_server_that_closes_during_the_handshake() {
    let cluster = shared().await.unwrap();
    // As a load balancer without a backend does.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let registry = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            _ = connection.shutdown().await;
            // Unread data would turn the close into a reset.
            _ = tokio::io::copy(&mut connection, &mut sink()).await;
        }
    });

    let machine = machine_for(&cluster, &registry, &Identity::new("127.0.0.1", false).pem()).await;
    for name in ["client.cert", "client.key"] {
        machine.write(&certs(&registry, name), "");
    }
    assert_has(&check(&machine, &format!("{registry}/app:1"), Exit::Error).await, &["cannot test the login"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_passes_untested_if_pulls_have_the_client_certificate_that_it_lacks() {
    if pi_test_report::lacks(&["openssl"]) {
        return;
    }
    let cluster = shared().await.unwrap();
    let authority = Authority::of("registry");
    let pair = authority.pair("pi://registry/gateway/g", &["127.0.0.1"]);
    let ca = std::fs::read_to_string(authority.ca.certificate_path()).unwrap();

    let mut servers = Vec::new();
    let mut registries = Vec::new();
    for version in ["-tls1_2", "-tls1_3"] {
        let address = pi_dev::reserve_address().unwrap();
        let mut openssl = tokio::process::Command::new("openssl");
        openssl.args(["s_server", "-www", "-Verify", "1", version, "-accept", &address]);
        openssl.arg("-cert").arg(&pair.certificate).arg("-key").arg(&pair.key);
        servers.push(openssl.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap());

        let listens = || async { tokio::net::TcpStream::connect(&address).await.ok() };
        eventually("the server listens", listens).await.unwrap();
        registries.push((address, ca.clone()));
    }
    let identity = Identity::new("127.0.0.1", false);
    let like_nginx = Server::start_with(Some(&identity), |_, _| Answer::status(400)).await;
    registries.push((like_nginx.address, identity.pem()));

    for (registry, ca) in registries {
        let machine = machine_for(&cluster, &registry, &ca).await;
        let image = format!("{registry}/app:1");
        check(&machine, &image, Exit::Error).await;

        for (name, file) in [("client.cert", &pair.certificate), ("client.key", &pair.key)] {
            machine.write(&certs(&registry, name), &std::fs::read_to_string(file).unwrap());
        }
        assert_has(&check(&machine, &image, Exit::Success).await, &[NOT_TESTED, "client.cert"]);

        // A client certificate does not excuse a server that the machine does not trust.
        std::fs::remove_file(machine.at(&certs(&registry, "ca.crt"))).unwrap();
        assert_has(&check(&machine, &image, Exit::Error).await, &["unknown CA"]);
    }
}
